package peers_test

import (
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"dht/events"
	"dht/events/link"
	"dht/nodes/nodetest"
	"dht/nodes/peers"
)

// remote is the node mac as the router of linux sees it. It answers, and time passes, only when the test says so.
// Everything runs on the test's goroutine.
type remote struct {
	*peers.Node
	t       *testing.T
	cluster *nodetest.Cluster
	router  *peers.Router

	messages []*message // that mac has received
	timers   []func()   // that have not fired
	onSend   func()     // if set, called once, before the next message arrives
	results  []string   // of the requests, such as "k: answered"
}

type message struct {
	op   events.Op
	reqs []events.Request
	done func([]events.Answer, error) // nil once it has been called
}

// connection is the [peers.Peer] of a remote.
type connection struct{ *remote }

func (c connection) Send(op events.Op, reqs []events.Request, done func([]events.Answer, error)) {
	if f := c.onSend; f != nil {
		c.onSend = nil
		f()
	}
	c.messages = append(c.messages, &message{op, slices.Clone(reqs), done})
}

func newRemote(t *testing.T) *remote { return newRemoteAt(t, 3) }

func newRemoteAt(t *testing.T, copies events.Copies) *remote {
	r := &remote{t: t, cluster: nodetest.NewCluster(t, nodetest.Three(1, copies))}
	after := func(_ time.Duration, f func()) func() bool {
		i := len(r.timers)
		r.timers = append(r.timers, f)
		return func() bool {
			r.timers[i] = nil
			return true
		}
	}
	r.router = peers.NewRouter(r.cluster.Nodes["linux"], func(string) peers.Peer { return connection{r} },
		time.Second, after)
	r.Node = r.router.Node("mac")
	r.cluster.Advance(time.Second) // mac has not answered lately
	return r
}

// entry returns a request whose result is appended to r.results.
func (r *remote) entry(op events.Op, key string) *peers.Entry {
	done := func(_ string, a *events.Answer, err error) {
		result := "unknown"
		switch {
		case err == nil && string(a.Key) != key:
			result = "answered for " + string(a.Key)
		case err == nil:
			result = "answered"
		case peers.WasNotSent(err):
			result = "not sent"
		}
		r.results = append(r.results, key+": "+result)
	}
	return &peers.Entry{Op: op, Request: &events.Request{Key: []byte(key)}, Done: done}
}

// movable is like entry, for a request that another node can serve.
func (r *remote) movable(op events.Op, key string) *peers.Entry {
	e := r.entry(op, key)
	e.CanFailOver = true
	return e
}

// reply answers a message, unless that has happened already.
func (m *message) reply() {
	answers := make([]events.Answer, len(m.reqs))
	for i := range answers {
		answers[i] = events.Answer{Key: m.reqs[i].Key, Ticket: 7}
	}
	if done := m.done; done != nil {
		m.done = nil
		done(answers, nil)
	}
}

// replyToAll answers the messages, including those that are sent meanwhile.
func (r *remote) replyToAll() {
	for i := 0; i < len(r.messages); i++ {
		r.messages[i].reply()
	}
}

// delay lets one hedge delay pass, and fires the timers that were running.
func (r *remote) delay() {
	r.cluster.Advance(link.MinHedgeDelay)
	for i := range len(r.timers) {
		if f := r.timers[i]; f != nil {
			r.timers[i] = nil
			f()
		}
	}
}

// fillWindow sends requests until one has to wait, and returns their number. Their results are dropped.
func (r *remote) fillWindow(op events.Op, request events.Request) (n int) {
	for before := len(r.messages); len(r.messages) == before+n; n++ {
		r.Send(&peers.Entry{Op: op, Request: &request, Done: func(string, *events.Answer, error) {}})
	}
	return n
}

// received describes the messages, such as "put a b, delete c". It leaves out pings and the requests of fillWindow.
func (r *remote) received() string {
	var list []string
	for _, m := range r.messages {
		words := []string{string(m.op)}
		for _, request := range m.reqs {
			if len(request.Key) == 1 && request.Key[0] >= 'a' {
				words = append(words, string(request.Key))
			}
		}
		if len(words) > 1 {
			list = append(list, strings.Join(words, " "))
		}
	}
	return strings.Join(list, ", ")
}

func (r *remote) want(received string, results ...string) {
	r.t.Helper()
	if got := r.received(); got != received || !slices.Equal(r.results, results) {
		r.t.Fatalf("mac has received %q, with the results %q; want %q and %q", got, r.results, received, results)
	}
}

// Writes arrive in order, each as the operation that it is, even if one is queued while another is being sent.
func TestSend_KeepsOrder(t *testing.T) {
	r := newRemote(t)
	r.onSend = func() {
		r.Send(r.entry(events.OpPut, "b"))
		r.Send(r.entry(events.OpPut, "c"))
		r.Send(r.entry(events.OpDelete, "d"))
		coordinated := r.entry(events.OpDelete, "e")
		coordinated.Request.To = "mac"
		r.Send(coordinated)
	}
	r.Send(r.entry(events.OpPut, "a"))
	r.replyToAll()
	r.want("put a, put b c, delete d e", "a: answered", "b: answered", "c: answered", "d: answered", "e: answered")
}

// No message exceeds what its receiver accepts, and every request is sent.
func TestSend_SplitsMessages(t *testing.T) {
	value := make([]byte, peers.MaxRequestBytes)
	for name, tt := range map[string]struct {
		change func(i int, e *peers.Entry)
		want   []int // requests in each message
	}{
		"many requests":    {func(int, *peers.Entry) {}, []int{peers.MaxRequests, 1}},
		"many old values":  {func(_ int, e *peers.Entry) { e.Request.Old = true }, []int{peers.MaxOldValues, 1}},
		"long values":      {func(_ int, e *peers.Entry) { e.Request.Value = value[:len(value)/3] }, []int{2, 1}},
		"oversized values": {func(_ int, e *peers.Entry) { e.Request.Value = value }, []int{1, 1}},
		"its own message":  {func(i int, e *peers.Entry) { e.OwnMessage = i == 1 }, []int{1, 1, 2}},
		"other holders":    {func(i int, e *peers.Entry) { e.Request.Priority[0] = byte(i / 2) }, []int{2, 2, 1}},
	} {
		r := newRemote(t)
		r.router.Cork.During(func() {
			i := 0
			for _, n := range tt.want {
				for range n {
					e := r.entry(events.OpPut, "k")
					tt.change(i, e)
					r.Send(e)
					i++
				}
			}
		})

		var got []int
		for _, m := range r.messages {
			got = append(got, len(m.reqs))
		}
		if !slices.Equal(got, tt.want) {
			t.Errorf("%s: got messages of %v requests, want %v", name, got, tt.want)
		}
	}
}

// Requests that wait for a lock or for a quorum do not hold up those that would release the lock or form the quorum.
func TestSend_KindsDoNotBlockEachOther(t *testing.T) {
	for _, tt := range []struct {
		op               events.Op
		waiting, request events.Request
	}{
		{events.OpPut, events.Request{To: "mac"}, events.Request{To: "mac", Raw: true}},
		{events.OpGet, events.Request{To: "mac"}, events.Request{To: "mac", Raw: true}},
		{events.OpGet, events.Request{To: "mac"}, events.Request{}},
		{events.OpGet, events.Request{To: "mac", Raw: true}, events.Request{Raw: true}},
	} {
		r := newRemote(t)
		r.fillWindow(tt.op, tt.waiting)
		tt.request.Key = []byte("k")
		r.Send(&peers.Entry{Op: tt.op, Request: &tt.request})
		r.want(string(tt.op) + " k")
	}
}

// At one copy any request may wait for a lock. It holds up neither a transaction's request nor, for long, other gets.
func TestSend_LockedKeysAtOneCopy(t *testing.T) {
	for _, op := range []events.Op{events.OpGet, events.OpPut} {
		r := newRemoteAt(t, 1)
		r.fillWindow(op, events.Request{})
		r.Send(&peers.Entry{Op: op, Request: &events.Request{Key: []byte("k"), Raw: true}})
		r.want(string(op) + " k")
	}

	r := newRemoteAt(t, 1)
	r.fillWindow(events.OpGet, events.Request{})
	r.Send(r.entry(events.OpGet, "k"))
	r.delay()
	if got := r.received(); !strings.Contains(got, " k") {
		t.Errorf("after one hedge delay mac has received %q, want the get of k", got)
	}
}

// At one copy a late get says nothing about its node, but a late ping does.
func TestSend_HealthAtOneCopy(t *testing.T) {
	for _, answersPings := range []bool{true, false} {
		r := newRemoteAt(t, 1)
		r.Send(r.entry(events.OpGet, "locked"))
		for range 3 {
			r.delay()
			if answersPings {
				r.messages[len(r.messages)-1].reply()
			}
		}

		if r.IsUnresponsive() == answersPings || len(r.results) > 0 {
			t.Errorf("answers pings: %t; unresponsive: %t, with the results %q", answersPings, r.IsUnresponsive(), r.results)
		}
	}
}

// A full queue refuses a request at once, and takes requests again when it has been sent or has failed over.
func TestSend_FullQueue(t *testing.T) {
	value := make([]byte, 1<<20)
	for name, empty := range map[string]func(*remote){
		"sent":        (*remote).replyToAll,
		"failed over": func(r *remote) { r.LowerHealth(peers.Slow); r.replyToAll() },
	} {
		r := newRemote(t)
		send := func() {
			e := r.movable(events.OpPrepare, "k")
			e.Request.Value = value
			r.Send(e)
		}
		sent := 0
		for ; sent < 100 && len(r.results) == 0; sent++ {
			send()
		}
		if !slices.Equal(r.results, []string{"k: not sent"}) {
			t.Fatalf("after %d MiB: got %q, want one refusal", sent, r.results)
		}

		empty(r)
		send()
		r.replyToAll()
		if last := r.results[len(r.results)-1]; len(r.results) != sent+1 || last != "k: answered" {
			t.Errorf("%s: %d results for %d requests, and the last is %q", name, len(r.results), sent+1, last)
		}
	}
}

// A read fails over as soon as its node is slow, and gets no second result when the answer arrives after all.
func TestFailOver_Reads(t *testing.T) {
	r := newRemote(t)
	r.router.Cork.During(func() {
		r.Send(r.movable(events.OpGet, "a"))
		r.Send(r.entry(events.OpGet, "b"))
	})
	r.delay()
	r.want("get a b", "a: unknown")
	r.Send(r.movable(events.OpGet, "c"))
	r.replyToAll()
	r.want("get a b", "a: unknown", "c: not sent", "b: answered")
}

// A write fails over only if it has not been sent, and is then never sent. Otherwise two nodes might execute it.
func TestFailOver_Writes(t *testing.T) {
	r := newRemote(t)
	r.Send(r.movable(events.OpPut, "a"))
	r.fillWindow(events.OpPut, events.Request{})
	r.Send(r.movable(events.OpPut, "b"))
	r.Send(r.entry(events.OpPut, "c"))

	r.delay() // mac is pinged
	r.delay() // it is slow
	r.want("put a")
	r.delay() // it is unresponsive
	r.want("put a", "b: not sent")
	r.replyToAll()
	r.want("put a, put c", "b: not sent", "a: answered", "c: answered")
}

// A request learns that its node is slow, so that it can turn to other owners, wherever it is waiting at the time.
func TestFailOver_ReportsSlowNode(t *testing.T) {
	r := newRemote(t)
	var slow []string
	send := func(key string) {
		e := r.entry(events.OpPrepare, key)
		e.OnSlow = func() { slow = append(slow, key) }
		r.Send(e)
	}
	send("sent")
	r.fillWindow(events.OpPrepare, events.Request{})
	send("queued")
	r.LowerHealth(peers.Slow)
	send("late")
	r.delay()
	if want := []string{"sent", "queued", "late"}; !slices.Equal(slow, want) {
		t.Errorf("reported to %q, want %q", slow, want)
	}
}

// The error says that nothing was done only if the write has not left. The client may then repeat it.
func TestNoAnswerError(t *testing.T) {
	for _, tt := range []struct {
		op   events.Op
		none peers.NoAnswer
		want events.Code
	}{
		{events.OpPut, peers.NoAnswer{Cause: errBroken}, events.ErrOwnerOffline},
		{events.OpPut, peers.NoAnswer{Cause: events.ErrStaleMap}, events.ErrStaleMap},
		{events.OpPut, peers.NoAnswer{Sent: true, Cause: errBroken}, events.ErrUnknown},
		{events.OpPut, peers.NoAnswer{Sent: true, Cause: events.ErrStaleMap}, events.ErrUnknown},
		{events.OpGet, peers.NoAnswer{Sent: true, Cause: errBroken}, events.ErrOwnerOffline},
	} {
		if err := peers.NoAnswerError("mac", tt.op, &tt.none); events.CodeOf(err) != tt.want {
			t.Errorf("%s, sent: %t: got %v, want %v", tt.op, tt.none.Sent, err, tt.want)
		}
	}
}

var errBroken = errors.New("the connection broke")

// A timeout is reported only when the node would refuse the write, because the client may then write the key again.
func TestForward_TimeoutOutlastsTheCutoff(t *testing.T) {
	r := newRemote(t)
	r.Send(r.entry(events.OpPut, "a"))
	r.messages[0].done(nil, &peers.NoAnswer{Sent: true, Overdue: true, Cause: errors.New("timeout")})
	r.want("put a")
	r.delay()
	r.want("put a", "a: unknown")
}
