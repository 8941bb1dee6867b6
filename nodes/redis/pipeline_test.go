package redis_test

import (
	"fmt"
	"io"
	"net"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"dht/events"
	"dht/nodes/nodetest"
	"dht/nodes/nodetest/needs"
	"dht/nodes/redis/redistest"
)

// Each command of a pipeline sees the effects of those before it, on the owner and through another node.
func TestServer_Order(t *testing.T) {
	t.Parallel()
	s := cluster(t)
	message := func(text string) string {
		head, _, _ := strings.Cut(text, "\n")
		return fmt.Sprintf("*5\r\n$3\r\nDHT\r\n$4\r\nNODE\r\n$5\r\nlinux\r\n$%d\r\n%s\r\n$%d\r\n%s\r\n", len(head), head, len(text)-len(head)-1, text[len(head)+1:])
	}
	for _, entry := range []string{"linux", "mac"} {
		v := connect(t, s.addr(entry))
		for i := range 50 {
			v.send("SET l1 a\r\nSET l2 b\r\n")
			v.reply()
			v.reply()
			old := fmt.Sprint("old", i)
			v.send("GET l1\r\nRENAME l1 l2\r\nGET l2\r\nGET l1\r\n" + // RENAME touches two keys
				"SET l1 " + old + "\r\n" + message("get\n{\"key\":\"l1\"}") + // a forwarded DHT message
				message("put\n{\"key\":\"l1\",\"value\":\"new\"}") + "GET l1\r\n" +
				message("update\n{\"key\":\"l1\",\"update\":\"rename\",\"other\":\"l2\"}") + "GET l2\r\n")
			for n, want := range []string{"$1\r\na\r\n", "+OK\r\n", "$1\r\na\r\n", "$-1\r\n", "+OK\r\n", "\n" + old + "\r\n", `"status":"stored"`, "$3\r\nnew\r\n", `"status":"stored"`, "$3\r\nnew\r\n"} {
				if got := v.reply(); !strings.Contains(got, want) {
					t.Fatalf("through %s, reply %d is %q, want %q in it", entry, n, got, want)
				}
			}
		}
	}
}

// A pipeline receives all its values, even if they exceed what one message between nodes can hold.
func TestServer_ManyLargeOldValues(t *testing.T) {
	needs.Speed(t)
	t.Parallel()
	s := cluster(t)
	v := connect(t, s.addr("mac"))
	const count = 70
	value := strings.Repeat("v", 1_000_000)
	keys, gets := strings.Builder{}, strings.Builder{}
	for i := range count {
		if got := v.do(fmt.Sprintf("*3\r\n$3\r\nSET\r\n$%d\r\nl1%d\r\n$%d\r\n%s", len(fmt.Sprint("l1", i)), i, len(value), value)); got != "+OK\r\n" {
			t.Fatal(got)
		}
		fmt.Fprintf(&keys, " l1%d", i)
		fmt.Fprintf(&gets, "GETDEL l1%d\r\n", i)
	}
	want := fmt.Sprintf("$%d\r\n%s\r\n", len(value), value)
	for _, command := range []string{"MGET" + keys.String() + "\r\n", gets.String()} {
		v.send(command)
		if strings.HasPrefix(command, "MGET") {
			if line, err := v.in.ReadString('\n'); line != fmt.Sprintf("*%d\r\n", count) {
				t.Fatal(line, err)
			}
		}
		for i := range count {
			if got := v.reply(); got != want {
				t.Fatalf("%.20s: value %d is %.100q, want the stored value", command, i, got)
			}
		}
	}
	v.want("EXISTS"+keys.String(), ":0\r\n")
}

// A pipeline of many commands for an unresponsive node waits for only one timeout.
func TestServer_WaitsOnceForUnresponsiveOwner(t *testing.T) {
	if testing.Short() {
		t.Skip("takes long")
	}
	c := nodetest.NewCluster(t, nodetest.Three(1, 1))
	info, err := events.EncodeInfo(c.Nodes["linux"].Info())
	if err != nil {
		t.Fatal(err)
	}
	const timeout = 500 * time.Millisecond
	var waits atomic.Int64 // connections: repeated timeouts make mac reconnect
	unresponsive := fakePeer(t, info, func(_ net.Conn, done <-chan struct{}) { waits.Add(1); <-done })
	server := serveAt(t, "127.0.0.1:0", c.Nodes["mac"], redistest.Options{Timeout: timeout, Peers: map[string]string{"linux": unresponsive}})
	v := connect(t, server.Addr().String())
	const rounds = 20
	v.send(strings.Repeat("SET l1 x\r\nGET l1\r\nCLIENT SETNAME x\r\n", rounds)) // CLIENT waits for what precedes it
	for i := range 3 * rounds {
		if i%3 == 2 {
			v.reply()
			continue
		}
		if got := v.reply(); !strings.Contains(got, "linux") || !strings.HasPrefix(got, "-OWNEROFFLINE ") && !strings.HasPrefix(got, "-UNKNOWN ") {
			t.Errorf("reply %d is %q, want OWNEROFFLINE or UNKNOWN for linux", i, got)
		}
	}
	if n := waits.Load(); n > 2 { // reads and writes time out separately
		t.Errorf("mac waited for linux on %d connections, want at most 2", n)
	}
}

// A web page cannot make a browser execute commands: a connection that sends HTTP is closed.
func TestServer_RejectsHTTP(t *testing.T) {
	s := cluster(t)
	for _, head := range []string{"POST / HTTP/1.1\r\n", "GET / HTTP/1.1\r\nHost: localhost\r\n", "post x\r\n"} {
		v := connect(t, s.addr("mac"))
		v.send(head + "\r\nset l1 stolen\r\n")
		if text, err := io.ReadAll(v.in); strings.Contains(string(text), "OK") {
			t.Errorf("%q: got %q, %v; want no command executed", head, text, err)
		}
		connect(t, s.addr("mac")).want("GET l1", "$-1\r\n")
	}
}
