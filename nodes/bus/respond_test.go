package bus_test

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go"

	"dht/events"
	"dht/nodes/bus"
	"dht/nodes/nodetest"
	"dht/nodes/nodetest/needs"
)

// safeBuffer is a buffer that is safe for concurrent use.
type safeBuffer struct {
	mu   sync.Mutex // guards text
	text bytes.Buffer
}

func (b *safeBuffer) Write(p []byte) (int, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.text.Write(p)
}

func (b *safeBuffer) String() string {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.text.String()
}

// smallBus starts a NATS server with the given payload limit and one node, and returns a client connection.
func smallBus(t *testing.T, payload int32, logs *safeBuffer) *nats.Conn {
	t.Helper()
	s, err := server.NewServer(&server.Options{Host: "127.0.0.1", Port: server.RANDOM_PORT, MaxPayload: payload,
		NoSigs: true, NoLog: true})
	if err != nil {
		t.Fatal(err)
	}
	s.Start()
	t.Cleanup(func() { s.Shutdown(); s.WaitForShutdown() })
	if !s.ReadyForConnections(10 * time.Second) {
		t.Fatal("the server does not start")
	}
	var conns [2]*nats.Conn
	for i := range conns {
		if conns[i], err = nats.Connect(s.ClientURL()); err != nil {
			t.Fatal(err)
		}
		t.Cleanup(conns[i].Close)
	}
	server, _ := newServer(t, conns[0], onlyLinux(t), "linux", func(o *bus.Options) {
		if logs != nil {
			o.Logger = slog.New(slog.NewTextHandler(logs, nil))
		}
	})
	serveAll(t, server)
	return conns[1]
}

func request(t *testing.T, conn *nats.Conn, op events.Op, reqs ...events.Request) []events.Answer {
	t.Helper()
	m, err := conn.Request("dht."+string(op), events.AppendRequests(nil, reqs...), needs.Patience)
	if err != nil {
		t.Fatalf("%s: %v", op, err)
	}
	answers, err := events.DecodeAnswers(m.Data)
	if err != nil || len(answers) == 0 {
		t.Fatalf("%s: %.200q, %v", op, m.Data, err)
	}
	return answers
}

// A listing comes in pages that fit the payload limit, even with 2,000 keys and with keys that JSON escaping makes six
// times as long.
func TestServer_ListsOnASmallBus(t *testing.T) {
	t.Parallel()
	conn := smallBus(t, 64<<10, nil)
	var keys []string
	for i := range 2000 {
		keys = append(keys, fmt.Sprintf("key-of-20-bytes-%04d", i))
	}
	for i := range 40 {
		keys = append(keys, fmt.Sprintf("z%02d%s", i, strings.Repeat("\x01", events.MaxKey-3)))
	}
	for batch := keys; len(batch) > 0; batch = batch[min(40, len(batch)):] {
		var puts []events.Request
		for _, key := range batch[:min(40, len(batch))] {
			if puts = append(puts, events.Request{Key: []byte(key)}); len(key) > 100 {
				request(t, conn, events.OpPut, puts...)
				puts = nil
			}
		}
		if len(puts) > 0 {
			request(t, conn, events.OpPut, puts...)
		}
	}
	var listed []string
	r := events.Request{}
	for more := true; more; {
		answers := request(t, conn, events.OpKeys, r)
		last := answers[len(answers)-1]
		if last.Code != "" || last.More && len(answers) == 1 {
			t.Fatalf("after %d keys the page ends with %+v, want progress and no error", len(listed), last)
		}
		for _, a := range answers[:len(answers)-1] {
			r.After = a.Key
			listed = append(listed, string(a.Key))
		}
		more = last.More
	}
	if len(listed) != len(keys) {
		t.Errorf("%d of %d keys are listed", len(listed), len(keys))
	}
}

// An answer that exceeds the payload limit is replaced by an error, never dropped.
func TestServer_ReportsTooLarge(t *testing.T) {
	t.Parallel()
	conn := smallBus(t, 8<<10, nil)
	value := []byte(strings.Repeat("x", 4<<10))
	for _, key := range []string{"a", "b", "c"} {
		request(t, conn, events.OpPut, events.Request{Key: []byte(key), Value: value})
	}
	for range 2 { // the replies to appends do not contain the value
		request(t, conn, events.OpUpdate, events.Request{Key: []byte("a"), Value: value, Update: events.UpdateAppend})
	}
	get := func(keys ...string) (reqs []events.Request) {
		for _, key := range keys {
			reqs = append(reqs, events.Request{Key: []byte(key)})
		}
		return reqs
	}
	if a := request(t, conn, events.OpGet, get("a")...); a[0].Code != events.ErrTooLarge ||
		!strings.Contains(a[0].Error, "12288") {
		t.Errorf("get of a 12 KB value: got %+v, want too-large with the size", a[0])
	}
	for i, a := range request(t, conn, events.OpGet, get("a", "b", "c", "none")...) {
		if want := map[bool]events.Code{true: events.ErrTooLarge}[i < 3]; a.Code != want {
			t.Errorf("entry %d: got %s %s, want too-large for the first three only", i, a.Status, a.Code)
		}
	}
	r := events.Request{Key: []byte("a"), Update: events.UpdateDelete, Old: true}
	if a := request(t, conn, events.OpUpdate, r); a[0].Code != events.ErrTooLarge {
		t.Errorf("delete that returns a 12 KB value: got %+v, want too-large", a[0])
	}
	// The rejected delete has left the value in place.
	r.Old = false
	if a := request(t, conn, events.OpUpdate, r); a[0].Status != events.StatusDeleted {
		t.Errorf("delete: got %+v, want deleted", a[0])
	}
	many := make([]events.Request, events.MaxEntries)
	for i := range many {
		many[i].Key = []byte("k")
	}
	if answers := request(t, conn, events.OpPut, many...); len(answers) != 1 || answers[0].Code != events.ErrTooLarge {
		t.Errorf("%d puts whose answers do not fit: got %d answers, the first %+v; want one too-large",
			len(many), len(answers), answers[0])
	}
}

// A value that only the sender's own limit leaves out counts as found. One that the bus cannot carry is an error.
func TestServer_CountsOmittedValues(t *testing.T) {
	t.Parallel()
	conn := smallBus(t, 8<<10, nil)
	value := make([]byte, 5<<10)
	request(t, conn, events.OpPut, events.Request{Key: []byte("fits"), Value: value})
	for range 2 {
		request(t, conn, events.OpUpdate, events.Request{Key: []byte("long"), Value: value, Update: events.UpdateAppend})
	}

	fits := events.Request{Key: []byte("fits")}
	want := map[events.Status]int64{}
	for _, tt := range []struct {
		gets          []events.Request
		found, failed int64
	}{
		{[]events.Request{{Key: fits.Key, Limit: 1000}}, 1, 0},
		{[]events.Request{{Key: []byte("long"), Limit: 1000}}, 0, 1},
		{[]events.Request{{Key: []byte("long")}}, 0, 1},
		{[]events.Request{fits, fits}, 1, 1},
	} {
		if a := request(t, conn, events.OpGet, tt.gets...)[0]; a.Code != events.ErrTooLarge || a.Bytes == 0 {
			t.Errorf("%+v: the reply is %+v", tt, a)
		}
		want[events.StatusFound] += tt.found
		want[events.StatusError] += tt.failed

		// The node counts an answer after it has sent it.
		needs.Eventually(t, func() error {
			m, err := conn.Request("dht.info", nil, needs.Patience)
			if err != nil {
				return err
			}
			info, err := events.DecodeInfo(m.Data)
			got := info.Requests[events.OpGet]
			if got[events.StatusFound] != want[events.StatusFound] || got[events.StatusError] != want[events.StatusError] {
				return fmt.Errorf("%+v: the node counts %v, want %v", tt, got, want)
			}
			return err
		})
	}
}

// A node never replies on a subject on which the reply would be taken for a request.
func TestServer_RepliesCannotBecomeRequests(t *testing.T) {
	t.Parallel()
	var logs safeBuffer
	conn := smallBus(t, 1<<20, &logs)
	request(t, conn, events.OpPut, events.Request{Key: []byte("k"), Value: []byte("precious")})
	inbox := conn.NewRespInbox()
	var seen []*nats.Subscription
	for _, subject := range []string{"dht.put", "dht.node.linux.delete", "dht.event.linux.put", "$JS.API.STREAM.DELETE.S",
		"$KV.b.k", "$SYS.REQ.SERVER.PING"} {
		sub, err := conn.SubscribeSync(subject)
		if err != nil {
			t.Fatal(err)
		}
		seen = append(seen, sub)
		for _, target := range []string{"dht.keys", "dht.node.linux.keys", "dht.get", "dht.info", "dht.watch",
			"$SRV.INFO",
			"$SRV.PING.dht"} {
			if err := conn.PublishRequest(target, subject, nil); err != nil {
				t.Fatal(err)
			}
		}
	}
	if err := conn.PublishRequest("dht.put", "dht.get", []byte(`{"key":"k","value":"gone"}`)); err != nil {
		t.Fatal(err)
	}
	answered, err := conn.SubscribeSync(inbox)
	if err != nil {
		t.Fatal(err)
	}
	// Each subscription of the node is served in order, so a reply to a later request shows that the earlier ones have
	// been handled.
	for _, subject := range []string{"dht.keys", "dht.node.linux.keys", "dht.get", "dht.info", "dht.watch", "dht.put",
		"$SRV.INFO", "$SRV.PING.dht"} {
		if err := conn.PublishRequest(subject, inbox, nil); err != nil {
			t.Fatal(err)
		}
		if _, err := answered.NextMsg(needs.Patience); err != nil {
			t.Fatalf("%s: %v", subject, err)
		}
	}
	for _, sub := range seen {
		for {
			m, err := sub.NextMsg(10 * time.Millisecond)
			if errors.Is(err, nats.ErrTimeout) {
				break
			}
			if err != nil {
				t.Fatal(err)
			}
			if bytes.Contains(m.Data, []byte(`"node":"linux"`)) && !strings.HasPrefix(m.Subject, "dht.event.") {
				t.Errorf("the node replied on %s: %.100q", m.Subject, m.Data)
			}
		}
	}
	if a := request(t, conn, events.OpGet, events.Request{Key: []byte("k")}); string(a[0].Value) != "precious" {
		t.Errorf("a put with such a reply subject was executed: %+v", a[0])
	}
	if n := strings.Count(logs.String(), "would be a request"); n != 1 {
		t.Errorf("the warning is logged %d times, want once a minute:\n%s", n, logs.String())
	}
}

// Info and watch requests may be empty or {}. An unknown field is rejected with an error that names it.
func TestServer_InfoIsStrict(t *testing.T) {
	t.Parallel()
	conn := smallBus(t, 1<<20, nil)
	for message, want := range map[string]string{
		"":                          `"cluster"`,
		"{}":                        `"cluster"`,
		`{"x-from":"mac","id":"1"}`: `"cluster"`,
		`{"verbose":true}`:          `field \"verbose\"`,
		`{"key":"a"}`:               `field \"key\"`,
		"hello":                     "bad-request",
	} {
		for _, op := range []string{"info", "watch"} {
			m, err := conn.Request("dht."+op, []byte(message), needs.Patience)
			if err != nil || !strings.Contains(string(m.Data), want) || !json.Valid(m.Data) {
				t.Errorf("%s %q: unexpected reply %.200s, %v", op, message, m.Data, err)
			}
		}
	}
}

// Only the coordinator answers a quiet write. The other nodes reply only if they reject it.
func TestServer_QuietWrites(t *testing.T) {
	t.Parallel()
	c := nodetest.NewCluster(t, nodetest.Three(1, 3))
	p := openPath(t, c).(*path)
	defer p.Close()
	replies := make(chan *nats.Msg, 16)
	inbox := p.conn.NewInbox()
	if _, err := p.conn.ChanSubscribe(inbox+".*", replies); err != nil {
		t.Fatal(err)
	}
	put := func(suffix string, r events.Request) {
		r.Key, r.To = []byte("key"), "mac"
		message := events.AppendRequests(nil, r)
		if err := p.conn.PublishRequest("dht.put", inbox+"."+suffix, message); err != nil {
			t.Fatal(err)
		}
	}
	put("quiet", events.Request{Quiet: true})
	put("usual", events.Request{}) // each node answers in order
	put("stale", events.Request{Quiet: true, Map: events.MapID{Epoch: 7}})
	count := map[string]int{}
	for range 1 + 3 + 3 {
		select {
		case m := <-replies:
			count[strings.TrimPrefix(m.Subject, inbox+".")]++
		case <-time.After(needs.Patience):
			t.Fatalf("timed out with these reply counts: %v", count)
		}
	}
	if count["quiet"] != 1 || count["usual"] != 3 || count["stale"] != 3 {
		t.Errorf("got reply counts %v, want 1 quiet, 3 usual and 3 stale", count)
	}
}

// While another process may be running as the same node, this one ignores requests for keys, but still answers info
// queries.
func TestServer_InDoubt(t *testing.T) {
	t.Parallel()
	b := openBroker(t)
	conn := connect(t, b)
	var inDoubt atomic.Bool
	checked := make(chan struct{}, 100)
	server, node := newServer(t, connect(t, b), onlyLinux(t), "linux", func(o *bus.Options) {
		o.InDoubt = func() bool {
			defer func() { checked <- struct{}{} }() // after the load, because the test then changes the value
			return inDoubt.Load()
		}
	})
	serveAll(t, server)
	for _, op := range []events.Op{events.OpPut, events.OpGet, events.OpDelete} {
		replies, err := conn.SubscribeSync(events.NewInbox("") + ".*")
		if err != nil {
			t.Fatal(err)
		}
		inbox := strings.TrimSuffix(replies.Subject, "*")
		message := events.AppendRequests(nil, events.Request{Key: []byte("k")})
		inDoubt.Store(true)
		for _, to := range []string{"first", "second"} { // handled in order
			if err := conn.PublishRequest("dht."+string(op), inbox+to, message); err != nil {
				t.Fatal(err)
			}
			<-checked
			m, err := conn.Request("dht.info", nil, needs.Patience)
			if err != nil || !bytes.Contains(m.Data, []byte(node.Name)) {
				t.Errorf("no info reply while in doubt: %v", err)
			}
			inDoubt.Store(false)
		}
		if m, err := replies.NextMsg(needs.Patience); err != nil || m.Subject != inbox+"second" {
			t.Errorf("%s: got reply %s, %v; want one to the second request only", op, m.Data, err)
		}
	}
}
