package broker

import (
	"fmt"
	"io"
	"net"
	"slices"
	"strings"
	"testing"

	"dht/nodes/nodetest/needs"
)

func TestSlowestReaders(t *testing.T) {
	const mb = 1 << 20
	const long, brief = stalledAfter, stalledAfter - 1
	for name, c := range map[string]struct {
		readers map[uint64]reader
		want    []uint64
	}{
		"no clients":               {nil, nil},
		"stalled, under the limit": {map[uint64]reader{1: {maxPending, 0, long}}, nil},
		"stalled, over the limit": {map[uint64]reader{
			1: {62 * mb, 0, long}, 2: {63 * mb, 0, long}, 3: {4 * mb, 0, long}}, []uint64{2, 1, 3}},
		"only as many as needed": {map[uint64]reader{
			1: {mb, 0, long}, 2: {64 * mb, 0, long}, 3: {64 * mb, 0, long}}, []uint64{2, 3}},
		"active readers are kept": {map[uint64]reader{
			1: {63 * mb, 0, brief}, 2: {63 * mb, 0, 0}, 3: {4 * mb, 0, long}}, []uint64{3}},
		"all in a long write, under the limit": {map[uint64]reader{
			1: {31 * mb, 0, long}, 2: {31 * mb, 0, long}, 3: {31 * mb, 0, long}}, nil},
		"all active, over the limit": {map[uint64]reader{
			1: {31 * mb, 0, 0}, 2: {32 * mb, 0, 0}, 3: {31 * mb, 0, 0}, 4: {31 * mb, 0, 0},
			5: {31 * mb, 0, 0}}, []uint64{2}},
		"stalled readers are closed first": {map[uint64]reader{
			1: {32 * mb, 0, 0}, 2: {32 * mb, 0, 0}, 3: {32 * mb, 0, 0}, 4: {32 * mb, 0, 0},
			5: {31 * mb, 0, 0}, 6: {mb, 0, long}}, []uint64{6, 1}},
	} {
		if got := slowestReaders(c.readers); !slices.Equal(got, c.want) {
			t.Errorf("%s: got %v, want %v", name, got, c.want)
		}
	}
}

func TestFollow(t *testing.T) {
	before := map[uint64]reader{
		1: {pending: 10, delivered: 100, stalledPolls: 1},
		2: {pending: 10, delivered: 100, stalledPolls: 1},
		3: {pending: 10, delivered: 100, stalledPolls: 1},
	}
	readers := map[uint64]reader{
		1: {pending: 20, delivered: 100}, // the backlog grew, and the client read nothing
		2: {pending: 20, delivered: 101},
		3: {pending: 20, delivered: 90}, // the backlog also counts protocol framing
		4: {pending: 20, delivered: 100},
	}
	countStalls(before, readers)
	for id, want := range map[uint64]int{1: 2, 2: 0, 3: 2, 4: 0} {
		if got := readers[id].stalledPolls; got != want {
			t.Errorf("reader %d has been stalled for %d checks, want %d", id, got, want)
		}
	}
}

// Of two clients that do not read, readersOf lists only the one with a socket. The in-process client is the node
// itself, which must never be disconnected.
func TestReadersOf(t *testing.T) {
	b, err := Open(t.Context(), Options{Name: "x", Listen: "127.0.0.1:0"})
	if err != nil {
		t.Fatal(err)
	}
	defer b.Close()
	inProcess, err := b.server.InProcessConn()
	if err != nil {
		t.Fatal(err)
	}
	outside, err := net.Dial("tcp", strings.TrimPrefix(b.URL(), "nats://"))
	if err != nil {
		t.Fatal(err)
	}
	for _, conn := range []net.Conn{inProcess, outside} {
		defer conn.Close()
		if _, err := conn.Read(make([]byte, 4096)); err != nil { // the INFO line
			t.Fatal(err)
		}
		if _, err := fmt.Fprint(conn, "CONNECT {\"verbose\":false}\r\nSUB loud 1\r\nPING\r\n"); err != nil {
			t.Fatal(err)
		}
		if _, err := io.ReadFull(conn, make([]byte, len("PONG\r\n"))); err != nil {
			t.Fatal(err)
		}
	}
	message := fmt.Sprintf("PUB loud %d\r\n%s\r\n", 1<<20, make([]byte, 1<<20))
	for range 12 {
		if _, err := io.WriteString(outside, message); err != nil {
			t.Fatal(err)
		}
	}
	needs.Until(t, "waiting until a client has a backlog", func() bool { return len(readersOf(b.server)) > 0 })
	if got := readersOf(b.server); len(got) != 1 {
		t.Errorf("got %v, want only the client with a socket", got)
	}
}
