package redis_test

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/uuid"

	"dht/events"
	"dht/nodes"
	"dht/nodes/nodetest"
	"dht/nodes/nodetest/needs"
	"dht/nodes/redis/redistest"
	"dht/nodes/tcp"
	"dht/nodes/tcp/resp"
)

// An owner that is down is an error that names it, never nil; when it is back so
// are its keys.
func TestServer_OwnerOffline(t *testing.T) {
	t.Parallel()
	c := nodetest.NewCluster(t, nodetest.Three(1, 1))
	s := serve(t, c, redistest.Options{})
	v := connect(t, s.addr("mac"))
	v.want("MSET l1 v m1 w", "+OK\r\n")
	addr := s.addr("linux")
	s.Stop("linux")
	for _, command := range []string{"GET l1", "SET l1 x", "DEL l1", "INCR l1", "TTL l1", "MGET m1 l1", "EXISTS l1", "MSET m1 x l1 y", "RENAME l1 l2"} {
		if got := v.ask(command); !strings.HasPrefix(got, "-OWNEROFFLINE linux ") {
			t.Errorf("%s is answered %q", command, got)
		}
	}
	v.want("GET m1", "$1\r\nx\r\n")
	serveAt(t, addr, c.Nodes["linux"], redistest.Options{})
	v.want("GET l1", "$1\r\nv\r\n") // before mac has heard of it
}

// TestServer_LinksHeal takes an owner away and brings it back: the others find out
// by themselves, though nobody asks for its keys.
func TestServer_LinksHeal(t *testing.T) {
	t.Parallel()
	c := nodetest.NewCluster(t, nodetest.Three(1, 1))
	s := serve(t, c, redistest.Options{})
	v := connect(t, s.addr("mac"))
	v.want("GET l1", "$-1\r\n")
	await := func(want events.LinkState) {
		t.Helper()
		state := func() events.LinkState {
			links := s.byName["mac"].Links()
			return links[slices.IndexFunc(links, func(l events.Link) bool { return l.To == "linux" })].State
		}
		needs.Until(t, "the link to linux is not "+string(want), func() bool { return state() == want })
	}
	await(events.LinkUp)
	addr := s.addr("linux")
	s.Stop("linux")
	await(events.LinkDown)
	serveAt(t, addr, c.Nodes["linux"], redistest.Options{})
	await(events.LinkUp)
}

// greeted is what the node that a hello is meant for answers.
func greeted(message []byte) []byte {
	var h map[string]any
	if err := json.Unmarshal(message, &h); err != nil {
		panic(err)
	}
	h["node"], h["to"], h["run"] = h["to"], h["node"], uuid.Must(uuid.NewV7())
	b, err := json.Marshal(h)
	if err != nil {
		panic(err)
	}
	return b
}

// fakePeer says that it is linux, and then does with each connection as it
// likes.
func fakePeer(t *testing.T, info []byte, then func(conn net.Conn, ended <-chan struct{})) (addr string) {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	var wait sync.WaitGroup
	serve := func(conn net.Conn) {
		defer conn.Close()
		stop := context.AfterFunc(t.Context(), func() { conn.Close() })
		defer stop()
		in := resp.NewReader(conn, resp.Limits{Args: 10, Bulk: 1 << 20, Command: 1 << 20})
		var w resp.Writer
		for {
			args, ok, err := in.Next()
			switch {
			case err != nil, !ok && in.Fill() != nil:
				return
			case !ok:
			case string(args[1]) == "HELLO":
				w.Bulk(greeted(args[2]))
				_, _ = conn.Write(w.Buf)
				w.Buf = nil
			case string(args[1]) == "info":
				w.Bulk(info)
				_, _ = conn.Write(w.Buf)
				w.Buf = nil
			default:
				then(conn, t.Context().Done())
				return
			}
		}
	}
	wait.Go(func() {
		for {
			conn, err := l.Accept()
			if err != nil {
				return
			}
			wait.Go(func() { serve(conn) })
		}
	})
	t.Cleanup(func() { l.Close(); wait.Wait() })
	return l.Addr().String()
}

func TestServer_PeerThatFails(t *testing.T) {
	if testing.Short() {
		t.Skip("takes long")
	}
	c := nodetest.NewCluster(t, nodetest.Three(1, 1))
	info, err := events.EncodeInfo(c.Nodes["linux"].Info())
	if err != nil {
		t.Fatal(err)
	}
	const timeout = 200 * time.Millisecond
	for name, then := range map[string]func(net.Conn, <-chan struct{}){
		"silent":        func(_ net.Conn, ended <-chan struct{}) { <-ended },
		"hangs up":      func(net.Conn, <-chan struct{}) {},
		"dies mid-word": func(c net.Conn, ended <-chan struct{}) { _, _ = io.WriteString(c, "$1000\r\n{\"node\":") },
		"talks garbage": func(c net.Conn, ended <-chan struct{}) { _, _ = io.WriteString(c, "HTTP/1.1 400 Bad Request\r\n\r\n") },
		"talks too much": func(c net.Conn, ended <-chan struct{}) {
			_, _ = io.WriteString(c, "$9223372036854775807\r\n")
			<-ended
		},
	} {
		t.Run(name, func(t *testing.T) {
			addr := fakePeer(t, info, then)
			s := serveAt(t, "127.0.0.1:0", c.Nodes["mac"], redistest.Options{Timeout: timeout, Peers: map[string]string{"linux": addr}})
			v := connect(t, s.Addr().String())
			if got := v.ask("GET l1"); !strings.HasPrefix(got, "-OWNEROFFLINE linux ") {
				t.Errorf("GET is answered %q", got)
			}
			if got := v.ask("SET l1 v"); !strings.HasPrefix(got, "-UNKNOWN linux ") {
				t.Errorf("SET is answered %q", got)
			}
			v.want("SET m1 v", "+OK\r\n")
		})
	}
}

func TestServer_PeerIsSomebodyElse(t *testing.T) {
	c := nodetest.NewCluster(t, nodetest.Three(1, 1))
	s := serve(t, c, redistest.Options{})
	lost := serveAt(t, "127.0.0.1:0", c.Nodes["mac"], redistest.Options{Peers: map[string]string{"linux": s.addr("android")}})
	v := connect(t, lost.Addr().String())
	if got := v.ask("GET l1"); !strings.Contains(got, `it is node "android"`) {
		t.Errorf("GET is answered %q", got)
	}
	if got := v.ask("GET a1"); !strings.Contains(got, "no tcp address") {
		t.Errorf("GET is answered %q", got)
	}
}

// inProcess asks a node in the same process.
type inProcess struct{ node *nodes.Node }

func (p inProcess) Send(op events.Op, reqs []events.Request, done func([]events.Answer, error)) {
	p.node.Do(op, slices.Clone(reqs), func(answers []events.Answer) { done(answers, nil) })
}

func (p inProcess) Forward(op events.Op, message []byte, _ time.Duration, done func([]byte, error)) {
	reqs, err := events.DecodeRequestsOf(op, message)
	if err != nil {
		done(nil, err)
		return
	}
	p.node.Do(op, reqs, func(answers []events.Answer) { done(events.AppendAnswers(nil, answers...), nil) })
}

// Nodes without a tcp address are asked by another way, where there is one.
func TestServer_Elsewhere(t *testing.T) {
	c := nodetest.NewCluster(t, nodetest.Three(1, 1))
	s := serveAt(t, "127.0.0.1:0", c.Nodes["linux"],
		redistest.Options{FallbackPeer: func(name string) tcp.Peer { return inProcess{c.Nodes[name]} }})
	v := connect(t, s.Addr().String())
	v.want("MSET l1 a m1 b a1 c", "+OK\r\n")
	v.want("INCR m2", ":1\r\n")
	v.want("MGET l1 m1 a1 m2", "*4\r\n$1\r\na\r\n$1\r\nb\r\n$1\r\nc\r\n$1\r\n1\r\n")
	v.want("DEL m1 a1", ":2\r\n")
	if got := v.ask(`DHT NODE mac get '{"key":"m2"}'`); !strings.Contains(got, `"node":"mac","status":"found"`) {
		t.Errorf("what is meant for mac is answered %q", got)
	}
}

// A node that meets one of another map at the same epoch cannot stay.
func TestServer_AnotherMap(t *testing.T) {
	c := nodetest.NewCluster(t, nodetest.Three(1, 1))
	s := serve(t, c, redistest.Options{})
	other := nodetest.Three(1, 1)
	other.Nodes[2].Rule = "otherwise weight 2"
	c.Advance(time.Minute) // the newcomer is the one to go
	stray := nodetest.NewCluster(t, other)
	newcomer := serveAt(t, "127.0.0.1:0", stray.Nodes["linux"],
		redistest.Options{Meet: true, Peers: map[string]string{"mac": s.addr("mac")}})
	select {
	case err := <-newcomer.Failed():
		if !strings.Contains(err.Error(), "a different map with the same epoch") {
			t.Error(err)
		}
	case <-time.After(5 * time.Second):
		t.Error("the newcomer stays")
	}
}

func TestServer_BadInput(t *testing.T) {
	s := cluster(t)
	witness := connect(t, s.addr("linux"))
	for in, want := range map[string]string{
		strings.Repeat("*1\r\n", 10_000):          "-ERR Protocol error: expected '$', got '*'\r\n",
		"*1\r\n$9223372036854775808\r\n":          "-ERR Protocol error: invalid bulk length\r\n",
		"*9223372036854775807\r\n":                "-ERR Protocol error: invalid multibulk length\r\n",
		"SET \"x\r\n":                             "-ERR Protocol error: unbalanced quotes in request\r\n",
		"\x16\x03\x01\x02" + "hello of TLS\r\n":   "-ERR unknown command '\x16\x03\x01\x02hello', with args beginning with: 'of' 'TLS' \r\n",
		"*1\r\n$4\r\nPING\r\n*1\r\n$-5\r\n":       "+PONG\r\n",
		"*2\r\n$3\r\nGET\r\n$0\r\n\r\n":           "-ERR a key is 1 to 1024 bytes long, this one 0\r\n",
		"GET " + strings.Repeat("k", 1025) + "\n": "-ERR linux reports: a key is 1 to 1024 bytes long, this one 1025\r\n",
	} {
		v := connect(t, s.addr("linux"))
		v.send(in)
		if got := v.reply(); got != want {
			if !strings.Contains(want, "a key is") || !strings.Contains(got, "a key is 1 to 1024 bytes long") {
				t.Errorf("%.30q is answered %q, want %q", in, got, want)
			}
		}
		witness.want("PING", "+PONG\r\n")
	}
}

// A client that sends a byte now and then, or never reads, is left; others are
// not slowed, nor are those that are merely idle.
func TestServer_SlowClients(t *testing.T) {
	if testing.Short() {
		t.Skip("takes long")
	}
	synctest.Test(t, func(t *testing.T) {
		l := serveInMemory(t, redistest.Options{ClientTimeout: 300 * time.Millisecond})
		idle := l.connect(t)
		idle.want("SET l1 "+strings.Repeat("v", 1000), "+OK\r\n")
		slow := l.connect(t)
		began := time.Now()
		for _, c := range "*2\r\n$3\r\nGET\r\n$2\r\nl1\r\n" {
			if _, err := io.WriteString(slow.Conn, string(c)); err != nil {
				break
			}
			if _, err := io.ReadAll(timeoutReader{slow.Conn, 50 * time.Millisecond}); err == nil {
				break // closed by the server
			}
		}
		if took := time.Since(began); took < 250*time.Millisecond || took > 400*time.Millisecond {
			t.Errorf("the slow client was served for %v", took)
		}
		deaf := l.connect(t)
		_ = deaf.SetDeadline(time.Now().Add(10 * time.Second))
		for asked := 0; asked < 1<<20; asked++ { // until the server has left
			if _, err := io.WriteString(deaf.Conn, "GET l1\r\n"); err != nil {
				break
			}
		}
		if _, err := io.Copy(io.Discard, deaf.Conn); err != nil && strings.Contains(err.Error(), "timeout") {
			t.Error("a client that never reads is served for ever")
		}
		idle.want("STRLEN l1", ":1000\r\n")
	})
}

// timeoutReader reads until nothing has come for a while.
type timeoutReader struct {
	net.Conn
	d time.Duration
}

func (r timeoutReader) Read(b []byte) (int, error) {
	_ = r.SetReadDeadline(time.Now().Add(r.d))
	return r.Conn.Read(b)
}

func TestServer_ManyIdleConnections(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := serveInMemory(t, redistest.Options{MaxConns: 1001})
		for range 1000 {
			l.connect(t)
		}
		v := l.connect(t)
		began, before := time.Now(), needs.CPUTime()
		for i := range 1000 {
			v.want(fmt.Sprintf("SET l%d v", i), "+OK\r\n")
		}
		if waited, used := time.Since(began), needs.CPUTime()-before; waited > 0 || used > 10*time.Second {
			t.Errorf("1000 puts beside 1000 idle connections waited for %v and computed for %v", waited, used)
		}
		turned := l.connect(t)
		if got := turned.reply(); got != "-ERR max number of clients reached\r\n" {
			t.Errorf("one too many is answered %q", got)
		}
	})
}

// Close answers what is in flight, then closes, and leaves nothing behind.
func TestServer_CloseAnswersWhatIsInFlight(t *testing.T) {
	t.Parallel()
	s := cluster(t)
	var wait sync.WaitGroup
	started := make(chan struct{}, 8)
	for i := range 8 {
		v := connect(t, s.addr("linux"))
		wait.Go(func() {
			for n := 0; ; n++ {
				key := fmt.Sprintf("l%d-%d", i, n)
				if _, err := io.WriteString(v.Conn, "SET "+key+" v\r\n"); err != nil {
					return
				}
				line, err := v.in.ReadString('\n')
				if err == nil && line != "+OK\r\n" {
					t.Errorf("answered %q", line)
				}
				if err != nil {
					if line != "" {
						t.Errorf("a torn reply: %q", line)
					}
					return
				}
				if n == 3 {
					started <- struct{}{}
				}
			}
		})
	}
	for range 8 {
		<-started
	}
	s.Stop("linux")
	s.Stop("linux") // again is no harm
	wait.Wait()
}

// A client that streams commands without end is not slow, though one of them is
// always only half there.
func TestServer_StreamingIsNotSlow(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const slow = 200 * time.Millisecond
		l := serveInMemory(t, redistest.Options{ClientTimeout: slow})
		v := l.connect(t)
		v.send("SET l1 ")
		for began := time.Now(); time.Since(began) < 3*slow; {
			time.Sleep(slow / 2)
			v.send("v\r\nSET l1 ")
			if got := v.reply(); got != "+OK\r\n" {
				t.Fatal(got)
			}
		}
	})
}

// What no node would take is refused where it arrives, and costs no other
// request anything.
func TestServer_TooLarge(t *testing.T) {
	t.Parallel()
	v := connect(t, cluster(t).addr("linux"))
	v.want("SET m1 small", "+OK\r\n")
	for _, size := range []int{events.MaxValue + 1, 15 << 20} {
		v.send(fmt.Sprintf("*3\r\n$3\r\nSET\r\n$2\r\nm1\r\n$%d\r\n%s\r\n", size, strings.Repeat("\x01", size)))
		if got := v.reply(); !strings.HasPrefix(got, "-TOOLARGE ") {
			t.Errorf("a value of %d bytes is answered %q", size, got)
		}
		v.send(fmt.Sprintf("*2\r\n$3\r\nGET\r\n$%d\r\n%s\r\n", size, strings.Repeat("\x01", size)))
		if got := v.reply(); !strings.HasPrefix(got, "-ERR ") {
			t.Errorf("a key of %d bytes is answered %q", size, got)
		}
		v.want("GET m1", "$5\r\nsmall\r\n")
	}
	largest := strings.Repeat("\xff", events.MaxValue)
	v.send(fmt.Sprintf("*3\r\n$3\r\nSET\r\n$2\r\nm1\r\n$%d\r\n%s\r\n", len(largest), largest))
	if got := v.reply(); got != "+OK\r\n" {
		t.Errorf("the largest value is answered %q", got)
	}
	v.want("APPEND m1 x", "-TOOLARGE mac reports: the value would be 1040385 bytes long, the limit is 1040384\r\n")
	v.want("STRLEN m1", fmt.Sprintf(":%d\r\n", len(largest)))
}

// Close waits neither for a peer that hangs, request after request, nor for a
// client that takes no replies.
func TestServer_CloseHasABound(t *testing.T) {
	if testing.Short() {
		t.Skip("takes long")
	}
	c := nodetest.NewCluster(t, nodetest.Three(1, 1))
	info, err := events.EncodeInfo(c.Nodes["linux"].Info())
	if err != nil {
		t.Fatal(err)
	}
	silent := fakePeer(t, info, func(_ net.Conn, ended <-chan struct{}) { <-ended })
	server := serveAt(t, "127.0.0.1:0", c.Nodes["mac"],
		redistest.Options{Peers: map[string]string{"linux": silent}, Timeout: 500 * time.Millisecond,
			ClientTimeout: time.Hour})
	waiting := connect(t, server.Addr().String())
	waiting.send(strings.Repeat("GET l1\r\nCLIENT ID\r\n", 700)) // CLIENT waits for what precedes it
	deaf := connect(t, server.Addr().String())
	deaf.send("SET m1 " + strings.Repeat("v", 100_000) + "\r\n" + strings.Repeat("GET m1\r\n", 500))
	deaf.reply()
	closed := make(chan error, 1)
	go func() { closed <- server.Close() }()
	needs.Until(t, "Close waits for the peer or the client", func() bool { return len(closed) > 0 })
}

// Close gives a client that reads nothing about as long as a peer may take.
func TestServer_CloseWaitsOnePeerTimeout(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := make(inMemory)
		node := nodetest.NewCluster(t, nodetest.Three(1, 1)).Nodes["linux"]
		server := serveOn(t, l, node, redistest.Options{Timeout: time.Second})
		l.connect(t).send("GET l1\r\n")
		synctest.Wait()
		began := time.Now()
		server.Close()
		if took := time.Since(began); took > 1100*time.Millisecond {
			t.Errorf("Close took %v", took)
		}
	})
}
