package paxos_test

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
	"dht/nodes/coordinator"
	"dht/nodes/nodetest"
	"dht/nodes/nodetest/needs"
	"dht/nodes/paxos"
	"dht/nodes/peers"
	"dht/nodes/placement"
	"dht/nodes/replica"
)

// direct is a peer in the same process. It is unreachable while cut is set.
type direct struct {
	node *replica.Node
	cut  *atomic.Bool
}

func (d direct) Send(op events.Op, reqs []events.Request, done func([]events.Answer, error)) {
	if d.cut.Load() {
		done(nil, &peers.NoAnswer{Cause: errors.New("it is cut off")})
		return
	}
	d.node.Do(op, reqs, func(answers []events.Answer) { done(answers, nil) })
}

// replicas is a cluster with several copies of each key, and a proposer on each node.
type replicas struct {
	*nodetest.Cluster
	proposers map[string]*paxos.Proposer
	cut       atomic.Bool // if set, no node can reach another
}

func newReplicas(tb testing.TB, copies events.Copies) *replicas {
	c := nodetest.NewCluster(tb, nodetest.Three(1, copies))
	r := &replicas{Cluster: c, proposers: map[string]*paxos.Proposer{}}
	for name, node := range c.Nodes {
		r.proposers[name] = coordinator.NewProposer(paxos.Options{Node: node,
			Peer: func(name string) peers.Peer { return direct{c.Nodes[name], &r.cut} }})
	}
	return r
}

// do executes one request at the named node.
func (r *replicas) do(tb testing.TB, to string, op events.Op, q events.Request) events.Answer {
	tb.Helper()
	q.To = to
	answers := make(chan []events.Answer, 1)
	r.proposers[to].Do(op, []events.Request{q}, func(a []events.Answer) { answers <- a })
	select {
	case a := <-answers:
		return a[0]
	case <-time.After(needs.Patience):
		tb.Fatalf("%s %q at %s: no answer", op, q.Key, to)
		return events.Answer{}
	}
}

func TestProposer_AllOwnersStore(t *testing.T) {
	r := newReplicas(t, 3)
	key := []byte("l1")
	a := r.do(t, "linux", events.OpPut, events.Request{Key: key, Value: []byte("v")})
	if a.Status != events.StatusStored || a.Version.IsZero() || a.Owner != 1 {
		t.Fatalf("put: got %+v, want stored with a version", a)
	}
	for name := range r.Nodes {
		got := r.do(t, name, events.OpGet, events.Request{Key: key})
		if got.Status != events.StatusFound || string(got.Value) != "v" || got.Version != a.Version {
			t.Errorf("get at %s: %+v, want version %s", name, got, a.Version)
		}
	}
}

// recordingPeer records the operations that are sent to a peer.
type recordingPeer struct {
	peers.Peer
	ops *[]events.Op
}

func (a recordingPeer) Send(op events.Op, reqs []events.Request, done func([]events.Answer, error)) {
	*a.ops = append(*a.ops, op)
	a.Peer.Send(op, reqs, done)
}

// The first write of a key takes two round trips between its owners. Later writes by the same coordinator take one, as
// does a read.
func TestProposer_RoundTrips(t *testing.T) {
	r := newReplicas(t, 2)
	var ops []events.Op
	r.proposers["linux"].Peer = func(name string) peers.Peer { return recordingPeer{direct{r.Nodes[name], &r.cut}, &ops} }
	key := []byte("l1")
	for i, want := range []string{"[prepare accept]", "[accept]", "[accept]"} {
		ops = nil
		r.do(t, "linux", events.OpPut, events.Request{Key: key, Value: []byte("v")})
		if got := fmt.Sprint(ops); got != want {
			t.Errorf("put %d: the other owner received %s, want %s", i, got, want)
		}
	}
	ops = nil
	if r.do(t, "linux", events.OpGet, events.Request{Key: key}); fmt.Sprint(ops) != "[get]" {
		t.Errorf("get: the other owner received %s, want [get]", ops)
	}
}

// A version has the time of its own write, not that of the previous write of the key.
func TestProposer_VersionHasTimeOfWrite(t *testing.T) {
	r := newReplicas(t, 3)
	for range 3 {
		a := r.do(t, "linux", events.OpPut, events.Request{Key: []byte("l1"), Value: []byte("v")})
		if ago := r.Now().Sub(a.Version.Time()); ago > 3*time.Second {
			t.Errorf("the version is %v old, want at most 3s", ago)
		}
		r.Advance(time.Hour)
	}
}

// A node that sees that another one has coordinated the key meanwhile sends a new prepare, instead of relying on
// obsolete promises.
func TestProposer_CoordinatorsTakeTurns(t *testing.T) {
	r := newReplicas(t, 3)
	add := events.Request{Key: []byte("l1"), Update: events.UpdateAdd, Value: []byte("1"), Level: events.LevelAll}
	for i := range 30 {
		name := r.Map.NodeName(i % 3)
		if a := r.do(t, name, events.OpUpdate, add); string(a.Value) != strconv.Itoa(i+1) {
			t.Fatalf("add at %s: %s %s %q, want %d", name, a.Status, a.Error, a.Value, i+1)
		}
	}
}

// A record that only the coordinator has is copied to the other owners with its value, even if the request that finds
// it does not need the value.
func TestProposer_WriteBackIncludesTheValue(t *testing.T) {
	r := newReplicas(t, 3)
	for i, size := range []int{3, 100_000} { // the other owners omit a long value from their answers
		key, value := fmt.Appendf(nil, "l%d", i), bytes.Repeat([]byte("v"), size)
		r.do(t, "linux", events.OpPut, events.Request{Key: key, Value: []byte("old"), Level: events.LevelAll})
		r.cut.Store(true)
		r.do(t, "linux", events.OpPut, events.Request{Key: key, Value: value, Level: events.LevelOne})
		r.cut.Store(false)
		setIfAbsent := events.Request{Key: key, Value: []byte("x"), Update: events.UpdateSet, If: events.IfAbsent,
			Level: events.LevelAll}
		for _, name := range []string{"linux", "mac"} {
			if a := r.do(t, name, events.OpUpdate, setIfAbsent); a.Status != events.StatusUnchanged {
				t.Errorf("set if absent at %s: got %+v, want unchanged", name, a)
			}
		}
		if got := r.do(t, "android", events.OpGet, events.Request{Key: key}); !bytes.Equal(got.Value, value) {
			t.Errorf("the value has %d bytes, want %d", len(got.Value), size)
		}
	}
}

// A node that lacks the newest record gets its value from another, however long it is.
func TestProposer_CoordinatorLacksTheValue(t *testing.T) {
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

// count increments a counter from concurrent callers, each times per caller, at the node that to returns.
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
					t.Errorf("add at %s: got %s %s %q, want a sum that no other add returned",
						a.Node, a.Status, a.Error, a.Value)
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

// Concurrent updates of a key are combined into one round, and each counts exactly once.
func TestProposer_Count(t *testing.T) {
	r := newReplicas(t, 3)
	done, unknown := r.count(t, 16, 50, func(int) string { return "linux" })
	if got := r.counted(t); got != 800 || done != 800 || unknown != 0 {
		t.Errorf("counted to %d; %d were done and %d unknown, want 800", got, done, unknown)
	}
}

// Correctness does not depend on a single coordinator. When several compete, no sum is returned twice, and an update
// with an unknown outcome counts at most once.
func TestProposer_CompetingCoordinators(t *testing.T) {
	r := newReplicas(t, 3)
	names := r.Map.Names(nil)
	done, unknown := r.count(t, 6, 50, func(caller int) string { return names[caller%len(names)] })
	if got := r.counted(t); got < done || got > done+unknown || done == 0 {
		t.Errorf("counted to %d; %d were done and %d unknown", got, done, unknown)
	}
}

// An update whose condition fails may still copy the current record to other owners. That copy must include the value.
func TestProposer_FailedConditionKeepsTheValue(t *testing.T) {
	r := newReplicas(t, 3)
	key := []byte("l1")
	r.do(t, "linux", events.OpPut, events.Request{Key: key, Value: []byte("v"), Level: events.LevelOne})
	a := r.do(t, "linux", events.OpUpdate,
		events.Request{Key: key, Update: events.UpdateSet, If: events.IfAbsent, Value: []byte("w")})
	if got := r.do(t, "mac", events.OpGet, events.Request{Key: key}); a.Status != events.StatusUnchanged || string(got.Value) != "v" {
		t.Errorf("set if absent returned %s, then get returned %s %q; want unchanged and v",
			a.Status, got.Status, got.Value)
	}
}

// A duplicate of a write gets the outcome of the original, however late it arrives.
func TestProposer_LateDuplicate(t *testing.T) {
	r := newReplicas(t, 3)
	add := events.Request{Key: []byte("l1"), Update: events.UpdateAdd, Value: []byte("1"), ID: []byte("once")}
	first := r.do(t, "linux", events.OpUpdate, add)
	add.Left = 1
	if again := r.do(t, "linux", events.OpUpdate, add); again.Version != first.Version || first.Status != events.StatusStored {
		t.Errorf("got %+v, then %+v for the duplicate; want the same stored version", first, again)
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

// A client whose write was rejected retries it under a new ID. A duplicate of the rejected message must therefore have
// no effect, even if it arrives after the node has adopted the new map.
func TestProposer_LateDuplicateOfARejectedWrite(t *testing.T) {
	r := newReplicas(t, 3)
	c := r.Map.Cluster()
	c.Epoch = 2
	next, err := placement.New(c)
	if err != nil {
		t.Fatal(err)
	}
	put := events.Request{Key: []byte("k"), Value: []byte("v"), ID: []byte("once"), Map: next.ID()}
	if a := r.do(t, "mac", events.OpPut, put); a.Code != events.ErrStaleMap {
		t.Fatalf("before mac adopts the map: got %+v, want ErrStaleMap", a)
	}
	for _, node := range r.Nodes {
		if err := node.AdoptMap(next, []*placement.Map{}); err != nil {
			t.Fatal(err)
		}
	}
	if a := r.do(t, "mac", events.OpPut, put); a.Code != events.ErrStaleMap {
		t.Errorf("the late duplicate got %+v, want ErrStaleMap", a)
	}
	put.ID = []byte("anew")
	if a := r.do(t, "mac", events.OpPut, put); a.Status != events.StatusStored {
		t.Errorf("a new request got %+v, want stored", a)
	}
}

// A proposal with time for only one round still learns the ballot that superseded it, so the next proposal succeeds.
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
