package coordinator_test

import (
	"bytes"
	"errors"
	"fmt"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"dht/events"
	"dht/nodes"
	"dht/nodes/coordinator"
	"dht/nodes/nodetest"
	"dht/nodes/placement"
)

// direct asks a node in the same process, unless that is cut off.
type direct struct {
	node *nodes.Node
	cut  *atomic.Bool
}

func (d direct) Send(op events.Op, reqs []events.Request, done func([]events.Answer, error)) {
	if d.cut.Load() {
		done(nil, &coordinator.NoAnswer{Cause: errors.New("it is cut off")})
		return
	}
	d.node.Do(op, reqs, func(answers []events.Answer) { done(answers, nil) })
}

// replicas are the nodes of a cluster whose keys have several copies, each with its rounds.
type replicas struct {
	*nodetest.Cluster
	rounds map[string]*coordinator.Proposer
	cut    atomic.Bool // no node reaches another
}

func newReplicas(tb testing.TB, copies events.Copies) *replicas {
	c := nodetest.NewCluster(tb, nodetest.Three(1, copies))
	r := &replicas{Cluster: c, rounds: map[string]*coordinator.Proposer{}}
	for name, node := range c.Nodes {
		r.rounds[name] = coordinator.NewProposer(coordinator.ProposerOptions{Node: node,
			Peer: func(name string) coordinator.Peer { return direct{c.Nodes[name], &r.cut} }})
	}
	return r
}

// do asks the node called to for one request, and waits.
func (r *replicas) do(tb testing.TB, to string, op events.Op, q events.Request) events.Answer {
	tb.Helper()
	q.To = to
	answers := make(chan []events.Answer, 1)
	r.rounds[to].Do(op, []events.Request{q}, func(a []events.Answer) { answers <- a })
	select {
	case a := <-answers:
		return a[0]
	case <-time.After(10 * time.Second):
		tb.Fatalf("%s %q at %s: no answer", op, q.Key, to)
		return events.Answer{}
	}
}

func TestRounds_AllOwnersStore(t *testing.T) {
	r := newReplicas(t, 3)
	key := []byte("l1")
	a := r.do(t, "linux", events.OpPut, events.Request{Key: key, Value: []byte("v")})
	if a.Status != events.StatusStored || a.Version.IsZero() || a.Owner != 1 {
		t.Fatalf("put: %+v", a)
	}
	for name := range r.Nodes {
		got := r.do(t, name, events.OpGet, events.Request{Key: key})
		if got.Status != events.StatusFound || string(got.Value) != "v" || got.Version != a.Version {
			t.Errorf("get at %s: %+v, want version %s", name, got, a.Version)
		}
	}
}

// asked notes what is asked of a node.
type asked struct {
	coordinator.Peer
	ops *[]events.Op
}

func (a asked) Send(op events.Op, reqs []events.Request, done func([]events.Answer, error)) {
	*a.ops = append(*a.ops, op)
	a.Peer.Send(op, reqs, done)
}

// The first write of a key takes two rounds between its owners, the next one by the same
// coordinator one; a read one.
func TestRounds_RoundTrips(t *testing.T) {
	r := newReplicas(t, 2)
	var ops []events.Op
	r.rounds["linux"].Peer = func(name string) coordinator.Peer { return asked{direct{r.Nodes[name], &r.cut}, &ops} }
	key := []byte("l1")
	for i, want := range []string{"[prepare accept]", "[accept]", "[accept]"} {
		ops = nil
		r.do(t, "linux", events.OpPut, events.Request{Key: key, Value: []byte("v")})
		if got := fmt.Sprint(ops); got != want {
			t.Errorf("put %d: the other owner is asked to %s, want %s", i, got, want)
		}
	}
	ops = nil
	if r.do(t, "linux", events.OpGet, events.Request{Key: key}); fmt.Sprint(ops) != "[get]" {
		t.Errorf("a get asks for %s", ops)
	}
}

// A version says when its record was written, and not when the key was written before.
func TestRounds_StampedWhenWritten(t *testing.T) {
	r := newReplicas(t, 3)
	for range 3 {
		a := r.do(t, "linux", events.OpPut, events.Request{Key: []byte("l1"), Value: []byte("v")})
		if ago := r.Now().Sub(a.Version.Time()); ago > 3*time.Second {
			t.Errorf("it was stamped %v ago", ago)
		}
		r.Advance(time.Hour)
	}
}

// Who sees that another node has coordinated meanwhile asks for promises again, instead of
// building on old ones in vain.
func TestRounds_InTurn(t *testing.T) {
	r := newReplicas(t, 3)
	add := events.Request{Key: []byte("l1"), Update: events.UpdateAdd, Value: []byte("1"), Level: events.LevelAll}
	for i := range 30 {
		name := r.Map.NodeName(i % 3)
		if a := r.do(t, name, events.OpUpdate, add); string(a.Value) != strconv.Itoa(i+1) {
			t.Fatalf("add at %s: %s %s %q, want %d", name, a.Status, a.Error, a.Value, i+1)
		}
	}
}

// What only this node has is brought to the others as it is, though the request that
// finds it needs no value.
func TestRounds_BringsTheValue(t *testing.T) {
	r := newReplicas(t, 3)
	for i, size := range []int{3, 100_000} { // the others leave out a long one
		key, value := fmt.Appendf(nil, "l%d", i), bytes.Repeat([]byte("v"), size)
		r.do(t, "linux", events.OpPut, events.Request{Key: key, Value: []byte("old"), Level: events.LevelAll})
		r.cut.Store(true)
		r.do(t, "linux", events.OpPut, events.Request{Key: key, Value: value, Level: events.LevelOne})
		r.cut.Store(false)
		taken := events.Request{Key: key, Value: []byte("x"), Update: events.UpdateSet, If: events.IfAbsent,
			Level: events.LevelAll}
		for _, name := range []string{"linux", "mac"} {
			if a := r.do(t, name, events.OpUpdate, taken); a.Status != events.StatusUnchanged {
				t.Errorf("put where something is, at %s: %+v", name, a)
			}
		}
		if got := r.do(t, "android", events.OpGet, events.Request{Key: key}); !bytes.Equal(got.Value, value) {
			t.Errorf("%d bytes are left of %d", len(got.Value), size)
		}
	}
}

// A node that lacks the newest record gets its value from another, however long it is.
func TestRounds_CoordinatorLacksTheValue(t *testing.T) {
	r := newReplicas(t, 3)
	value := bytes.Repeat([]byte("v"), 100_000)
	for i, op := range []events.Op{events.OpGet, events.OpUpdate} {
		key := fmt.Appendf(nil, "l%d", i)
		r.do(t, "mac", events.OpPut, events.Request{Key: key, Value: []byte("old"), Level: events.LevelAll})
		r.cut.Store(true)
		r.do(t, "mac", events.OpPut, events.Request{Key: key, Value: value, Level: events.LevelOne})
		r.cut.Store(false)
		q, want := events.Request{Key: key, Level: events.LevelAll}, string(value)
		if op == events.OpUpdate {
			q.Update, q.Value = events.UpdateAppend, []byte("!")
			want += "!"
		}
		r.do(t, "linux", op, q)
		if a := r.do(t, "android", events.OpGet, events.Request{Key: key}); string(a.Value) != want {
			t.Errorf("%s leaves %d bytes, want %d", op, len(a.Value), len(want))
		}
	}
}

// count adds one so many times, from each of several callers, at the node that to names.
func (r *replicas) count(t *testing.T, callers, each int, to func(caller int) string) (done, unknown int) {
	var (
		wait sync.WaitGroup
		mu   sync.Mutex // guards done, unknown and seen
		seen = map[string]bool{}
	)
	for caller := range callers {
		wait.Go(func() {
			for range each {
				a := r.do(t, to(caller), events.OpUpdate, events.Request{Key: []byte("l1"), Update: events.UpdateAdd, Value: []byte("1")})
				mu.Lock()
				switch {
				case a.Code == events.ErrUnknown:
					unknown++
				case a.Status != events.StatusStored || seen[string(a.Value)]:
					t.Errorf("add at %s: %s %s %q, which others have counted", a.Node, a.Status, a.Error, a.Value)
				default:
					seen[string(a.Value)] = true
					done++
				}
				mu.Unlock()
			}
		})
	}
	wait.Wait()
	return done, unknown
}

func (r *replicas) counted(t *testing.T) int {
	got := r.do(t, "mac", events.OpGet, events.Request{Key: []byte("l1")})
	n, err := strconv.Atoi(string(got.Value))
	if err != nil {
		t.Fatal(err)
	}
	return n
}

// What comes together is folded, and each request counts once.
func TestRounds_Count(t *testing.T) {
	r := newReplicas(t, 3)
	done, unknown := r.count(t, 16, 50, func(int) string { return "linux" })
	if got := r.counted(t); got != 800 || done != 800 || unknown != 0 {
		t.Errorf("counted to %d; %d were done and %d unknown, want 800", got, done, unknown)
	}
}

// Nothing depends on all naming the same coordinator: where several disturb each other,
// no number is given twice, and what is unknown counts once or not at all.
func TestRounds_SeveralCoordinate(t *testing.T) {
	r := newReplicas(t, 3)
	names := r.Map.Names(nil)
	done, unknown := r.count(t, 6, 50, func(caller int) string { return names[caller%len(names)] })
	if got := r.counted(t); got < done || got > done+unknown || done == 0 {
		t.Errorf("counted to %d; %d were done and %d unknown", got, done, unknown)
	}
}

// A condition that does not hold may still bring what stands to other owners: value and all.
func TestRounds_FailedConditionKeepsTheValue(t *testing.T) {
	r := newReplicas(t, 3)
	key := []byte("l1")
	r.do(t, "linux", events.OpPut, events.Request{Key: key, Value: []byte("v"), Level: events.LevelOne})
	a := r.do(t, "linux", events.OpUpdate,
		events.Request{Key: key, Update: events.UpdateSet, If: events.IfAbsent, Value: []byte("w")})
	if got := r.do(t, "mac", events.OpGet, events.Request{Key: key}); a.Status != events.StatusUnchanged || string(got.Value) != "v" {
		t.Errorf("put if absent: %s; then a get: %s %q", a.Status, got.Status, got.Value)
	}
}

// What became of a write is what its first copy did, however late another one comes.
func TestRounds_LateCopy(t *testing.T) {
	r := newReplicas(t, 3)
	add := events.Request{Key: []byte("l1"), Update: events.UpdateAdd, Value: []byte("1"), ID: []byte("once")}
	first := r.do(t, "linux", events.OpUpdate, add)
	add.Left = 1
	if again := r.do(t, "linux", events.OpUpdate, add); again.Version != first.Version || first.Status != events.StatusStored {
		t.Errorf("first %+v, again %+v", first, again)
	}
}

func BenchmarkRounds(b *testing.B) {
	for _, keys := range []int{1, 1 << 12, 1 << 16} {
		b.Run(fmt.Sprint("keys=", keys), func(b *testing.B) {
			r := newReplicas(b, 3)
			b.SetParallelism(32)
			b.RunParallel(func(p *testing.PB) {
				for i := 0; p.Next(); i++ {
					r.do(b, "linux", events.OpPut, events.Request{Key: []byte("l" + strconv.Itoa(i%keys)), Value: []byte("v")})
				}
			})
		})
	}
}

// TestRounds_LateCopyOfARefusal: who reads that nothing was done asks anew under another id. A
// copy of the refused message that comes when the node has caught up must do nothing.
func TestRounds_LateCopyOfARefusal(t *testing.T) {
	r := newReplicas(t, 3)
	c := r.Map.Cluster()
	c.Epoch = 2
	next, err := placement.New(c)
	if err != nil {
		t.Fatal(err)
	}
	put := events.Request{Key: []byte("k"), Value: []byte("v"), ID: []byte("once"), Map: next.ID()}
	if a := r.do(t, "mac", events.OpPut, put); a.Code != events.ErrStaleMap {
		t.Fatalf("mac, which has yet to follow, answers %+v", a)
	}
	for _, node := range r.Nodes {
		if err := node.AdoptMap(next, []*placement.Map{}); err != nil {
			t.Fatal(err)
		}
	}
	if a := r.do(t, "mac", events.OpPut, put); a.Code != events.ErrStaleMap {
		t.Errorf("the late copy is answered %+v", a)
	}
	put.ID = []byte("anew")
	if a := r.do(t, "mac", events.OpPut, put); a.Status != events.StatusStored {
		t.Errorf("a new request is answered %+v", a)
	}
}

// A proposal that has time for one round only still learns the ballot that has beaten it, for the next proposal.
func TestProposer_LearnsFromItsLastRound(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newReplicas(t, 3)
		ahead := events.Request{Key: []byte("l"), Version: events.LastAt(time.Now().Add(time.Hour))}
		for _, name := range []string{"mac", "android"} {
			r.Nodes[name].Do(events.OpPrepare, []events.Request{ahead}, func([]events.Answer) {})
		}
		synctest.Wait()
		for _, want := range []events.Code{events.ErrOwnerOffline, ""} {
			if a := r.do(t, "linux", events.OpPut, events.Request{Key: ahead.Key, To: "linux", Left: 2}); a.Code != want {
				t.Errorf("got %q (%s), want %q", a.Code, a.Error, want)
			}
		}
	})
}
