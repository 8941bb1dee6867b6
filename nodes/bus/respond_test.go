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
)

// safeBuffer may be read while it is written.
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

// small is a bus that carries messages of so many bytes, with one node on it.
func small(t *testing.T, payload int32, logs *safeBuffer) *nats.Conn {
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
	begin(t, server)
	return conns[1]
}

func ask(t *testing.T, conn *nats.Conn, op events.Op, reqs ...events.Request) []events.Answer {
	t.Helper()
	m, err := conn.Request("dht."+string(op), events.AppendRequests(nil, reqs...), 5*time.Second)
	if err != nil {
		t.Fatalf("%s: %v", op, err)
	}
	answers, err := events.DecodeAnswers(m.Data)
	if err != nil || len(answers) == 0 {
		t.Fatalf("%s: %.200q, %v", op, m.Data, err)
	}
	return answers
}

// TestServer_ListsOnASmallBus: two thousand keys, and keys that take six times
// their length on the wire, come in pages that the bus carries.
func TestServer_ListsOnASmallBus(t *testing.T) {
	t.Parallel()
	conn := small(t, 64<<10, nil)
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
				ask(t, conn, events.OpPut, puts...)
				puts = nil
			}
		}
		if len(puts) > 0 {
			ask(t, conn, events.OpPut, puts...)
		}
	}
	var listed []string
	r := events.Request{}
	for more := true; more; {
		answers := ask(t, conn, events.OpKeys, r)
		last := answers[len(answers)-1]
		if last.Code != "" || last.More && len(answers) == 1 {
			t.Fatalf("after %d keys: %+v", len(listed), last)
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

// TestServer_TooLargeIsSaid on a bus that is smaller than what is stored, and never
// kept silent.
func TestServer_TooLargeIsSaid(t *testing.T) {
	t.Parallel()
	conn := small(t, 8<<10, nil)
	value := []byte(strings.Repeat("x", 4<<10))
	for _, key := range []string{"a", "b", "c"} {
		ask(t, conn, events.OpPut, events.Request{Key: []byte(key), Value: value})
	}
	for range 2 { // what was appended is nowhere sent back
		ask(t, conn, events.OpUpdate, events.Request{Key: []byte("a"), Value: value, Update: events.UpdateAppend})
	}
	get := func(keys ...string) (reqs []events.Request) {
		for _, key := range keys {
			reqs = append(reqs, events.Request{Key: []byte(key)})
		}
		return reqs
	}
	if a := ask(t, conn, events.OpGet, get("a")...); a[0].Code != events.ErrTooLarge ||
		!strings.Contains(a[0].Error, "12288") {
		t.Errorf("a value of 12 KB is answered %+v", a[0])
	}
	for i, a := range ask(t, conn, events.OpGet, get("a", "b", "c", "none")...) {
		if want := map[bool]events.Code{true: events.ErrTooLarge}[i < 3]; a.Code != want {
			t.Errorf("entry %d is answered %s %s", i, a.Status, a.Code)
		}
	}
	r := events.Request{Key: []byte("a"), Update: events.UpdateDelete, Old: true}
	if a := ask(t, conn, events.OpUpdate, r); a[0].Code != events.ErrTooLarge {
		t.Errorf("an old value of 12 KB is answered %+v", a[0])
	}
	// It stands.
	r.Old = false
	if a := ask(t, conn, events.OpUpdate, r); a[0].Status != events.StatusDeleted {
		t.Errorf("deleted as %+v", a[0])
	}
	many := make([]events.Request, events.MaxEntries)
	for i := range many {
		many[i].Key = []byte("k")
	}
	if answers := ask(t, conn, events.OpPut, many...); len(answers) != 1 || answers[0].Code != events.ErrTooLarge {
		t.Errorf("%d answers do not fit, and %d came: %+v", len(many), len(answers), answers[0])
	}
}

// TestServer_AnswersAreNobodysRequests: a node publishes nothing where others would
// take it for a request.
func TestServer_AnswersAreNobodysRequests(t *testing.T) {
	t.Parallel()
	var logs safeBuffer
	conn := small(t, 1<<20, &logs)
	ask(t, conn, events.OpPut, events.Request{Key: []byte("k"), Value: []byte("precious")})
	inbox := conn.NewRespInbox()
	var seen []*nats.Subscription
	for _, subject := range []string{"dht.put", "dht.node.linux.delete", "dht.event.linux.put", "$JS.API.STREAM.DELETE.S",
		"$KV.b.k", "$SYS.REQ.SERVER.PING"} {
		sub, err := conn.SubscribeSync(subject)
		if err != nil {
			t.Fatal(err)
		}
		seen = append(seen, sub)
		for _, asked := range []string{"dht.keys", "dht.node.linux.keys", "dht.get", "dht.info", "dht.watch", "$SRV.INFO",
			"$SRV.PING.dht"} {
			if err := conn.PublishRequest(asked, subject, nil); err != nil {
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
	// Each subscription of the node is served in order: an answer to a later request
	// says that the earlier ones are through.
	for _, subject := range []string{"dht.keys", "dht.node.linux.keys", "dht.get", "dht.info", "dht.watch", "dht.put",
		"$SRV.INFO", "$SRV.PING.dht"} {
		if err := conn.PublishRequest(subject, inbox, nil); err != nil {
			t.Fatal(err)
		}
		if _, err := answered.NextMsg(5 * time.Second); err != nil {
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
				t.Errorf("on %s the node says %.100q", m.Subject, m.Data)
			}
		}
	}
	if a := ask(t, conn, events.OpGet, events.Request{Key: []byte("k")}); string(a[0].Value) != "precious" {
		t.Errorf("what was asked with such a reply was done: %+v", a[0])
	}
	if n := strings.Count(logs.String(), "would be a request"); n != 1 {
		t.Errorf("it is logged %d times, want once a minute:\n%s", n, logs.String())
	}
}

// TestServer_InfoIsStrict, too: an empty message and {} ask, what is not understood
// is refused by name.
func TestServer_InfoIsStrict(t *testing.T) {
	t.Parallel()
	conn := small(t, 1<<20, nil)
	for message, want := range map[string]string{
		"":                          `"cluster"`,
		"{}":                        `"cluster"`,
		`{"x-from":"mac","id":"1"}`: `"cluster"`,
		`{"verbose":true}`:          `field \"verbose\"`,
		`{"key":"a"}`:               `field \"key\"`,
		"hello":                     "bad-request",
	} {
		for _, op := range []string{"info", "watch"} {
			m, err := conn.Request("dht."+op, []byte(message), 5*time.Second)
			if err != nil || !strings.Contains(string(m.Data), want) || !json.Valid(m.Data) {
				t.Errorf("%s %q is answered %.200s, %v", op, message, m.Data, err)
			}
		}
	}
}

// Who only leaves a quiet write to its coordinator sends nothing; what it refuses it says.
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
	put := func(as string, r events.Request) {
		r.Key, r.To = []byte("key"), "mac"
		message := events.AppendRequests(nil, r)
		if err := p.conn.PublishRequest("dht.put", inbox+"."+as, message); err != nil {
			t.Fatal(err)
		}
	}
	put("quiet", events.Request{Quiet: true})
	put("usual", events.Request{}) // a node answers one after the other
	put("stale", events.Request{Quiet: true, Map: events.MapID{Epoch: 7}})
	count := map[string]int{}
	for range 1 + 3 + 3 {
		select {
		case m := <-replies:
			count[strings.TrimPrefix(m.Subject, inbox+".")]++
		case <-time.After(10 * time.Second):
			t.Fatalf("answers: %v", count)
		}
	}
	if count["quiet"] != 1 || count["usual"] != 3 || count["stale"] != 3 {
		t.Errorf("answers: %v", count)
	}
}

// TestServer_InDoubt: where another process may be the node, this one leaves requests to it, and still says how it is.
func TestServer_InDoubt(t *testing.T) {
	t.Parallel()
	b := openBroker(t)
	conn := connect(t, b)
	var doubt atomic.Bool
	asked := make(chan struct{}, 100)
	server, node := newServer(t, connect(t, b), onlyLinux(t), "linux", func(o *bus.Options) {
		o.InDoubt = func() bool { asked <- struct{}{}; return doubt.Load() }
	})
	begin(t, server)
	for _, op := range []events.Op{events.OpPut, events.OpGet, events.OpDelete} {
		replies, err := conn.SubscribeSync(events.NewInbox("") + ".*")
		if err != nil {
			t.Fatal(err)
		}
		inbox := strings.TrimSuffix(replies.Subject, "*")
		question := events.AppendRequests(nil, events.Request{Key: []byte("k")})
		doubt.Store(true)
		for _, to := range []string{"first", "second"} { // they are taken in order
			if err := conn.PublishRequest("dht."+string(op), inbox+to, question); err != nil {
				t.Fatal(err)
			}
			<-asked
			m, err := conn.Request("dht.info", nil, 20*time.Second)
			if err != nil || !bytes.Contains(m.Data, []byte(node.Name)) {
				t.Errorf("in doubt it does not say how it is: %v", err)
			}
			doubt.Store(false)
		}
		if m, err := replies.NextMsg(20 * time.Second); err != nil || m.Subject != inbox+"second" {
			t.Errorf("%s: what came in doubt is answered %s, %v", op, m.Data, err)
		}
	}
}
