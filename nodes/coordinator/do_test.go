package coordinator_test

import (
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"dht/events"
	"dht/nodes/coordinator"
	"dht/nodes/nodetest"
)

// engines are the nodes of a cluster, each with the coordinator that finishes what it is asked.
type engines struct {
	*nodetest.Cluster
	byName map[string]*coordinator.Coordinator
	silent atomic.Pointer[string] // the node that hears everything and answers nothing
	delay  atomic.Int64           // nanoseconds that every answer takes
}

func newEngines(tb testing.TB, of events.Cluster) *engines {
	e := &engines{Cluster: nodetest.NewCluster(tb, of), byName: map[string]*coordinator.Coordinator{}}
	e.stop("")
	for name, node := range e.Nodes {
		peer := func(name string) coordinator.Peer { return engine{e, name} }
		e.byName[name] = coordinator.New(coordinator.Options{Context: tb.Context(), Node: node, Peer: peer,
			Proposer: e.Rounds(name, peer)})
	}
	return e
}

func (e *engines) stop(name string) { e.silent.Store(&name) }

// engine is one of them, as the others ask it.
type engine struct {
	all  *engines
	name string
}

func (p engine) Send(op events.Op, reqs []events.Request, done func([]events.Answer, error)) {
	if *p.all.silent.Load() == p.name {
		return
	}
	reply := func(a []events.Answer) { done(a, nil) }
	if delay := time.Duration(p.all.delay.Load()); delay > 0 {
		reply = func(a []events.Answer) { time.AfterFunc(delay, func() { done(a, nil) }) }
	}
	p.all.byName[p.name].Proposer.Do(op, append([]events.Request(nil), reqs...), reply)
}

// do asks a node for one request, and gives its outcome in words.
func (e *engines) do(tb testing.TB, at string, op events.Op, r events.Request) string {
	tb.Helper()
	outcome := make(chan string, 1)
	e.byName[at].Do(op, r, 0, func(a events.Answer, err error) {
		text := string(a.Status)
		if err != nil {
			text = string(events.CodeOf(err))
		}
		if len(a.Value) > 0 {
			text += " " + string(a.Value)
		}
		outcome <- text
	})
	select {
	case text := <-outcome:
		return text
	case <-time.After(30 * time.Second):
		tb.Fatalf("%s %q at %s: no outcome", op, r.Key, at)
		return ""
	}
}

func (e *engines) want(t *testing.T, at string, op events.Op, r events.Request, want string) {
	t.Helper()
	if got := e.do(t, at, op, r); got != want {
		t.Errorf("%s %q at %s: %s, want %s", op, r.Key, at, got, want)
	}
}

// Whichever node is asked, the outcome is the same, at every number of copies.
func TestDo(t *testing.T) {
	for _, copies := range []events.Copies{1, 2, 3, events.EveryMatch} {
		e := newEngines(t, nodetest.Three(1, copies))
		for i, at := range []string{"linux", "mac", "android"} {
			for _, first := range []string{"l", "m", "a"} {
				key := fmt.Sprint(first, i)
				value := "value of " + key
				e.want(t, at, events.OpGet, put(key, ""), "absent")
				e.want(t, at, events.OpPut, put(key, value), "stored")
				e.want(t, "linux", events.OpGet, put(key, ""), "found "+value)
				taken := events.Request{Key: []byte(key), Value: []byte("x"), Update: events.UpdateSet, If: events.IfAbsent}
				e.want(t, at, events.OpUpdate, taken, "unchanged")
				e.want(t, at, events.OpDelete, put(key, ""), "deleted")
				e.want(t, "mac", events.OpGet, put(key, ""), "deleted")
				e.want(t, at, events.OpDelete, put(key, ""), "absent")
			}
		}
		e.want(t, "linux", events.OpPut, put("", "v"), string(events.ErrBadRequest))
	}
}

// A node that hears everything and answers nothing is nobody's trouble but that of who needs
// it: where others have the key they are asked, and one of them coordinates.
func TestDo_SilentNode(t *testing.T) {
	t.Parallel()
	e := newEngines(t, nodetest.Three(1, 3))
	for _, key := range []string{"l", "m", "a"} {
		e.want(t, "linux", events.OpPut, put(key, "old"), "stored")
	}
	for _, silent := range []string{"mac", "android"} {
		e.stop(silent)
		e.Advance(time.Minute) // since it was heard
		for _, key := range []string{"l", "m", "a"} {
			e.want(t, "linux", events.OpGet, put(key, ""), "found old")
			e.want(t, "linux", events.OpPut, put(key, "new"), "stored")
			e.want(t, "linux", events.OpGet, put(key, ""), "found new")
			e.want(t, "linux", events.OpPut, put(key, "old"), "stored")
		}
		e = newEngines(t, nodetest.Three(1, 3))
		for _, key := range []string{"l", "m", "a"} {
			e.want(t, "linux", events.OpPut, put(key, "old"), "stored")
		}
	}
}

// A coordinator asks the third owner for its promise as soon as the second one counts as silent.
func TestDo_SilentOwnerOfAWrite(t *testing.T) {
	for _, silent := range []string{"mac", "android"} {
		synctest.Test(t, func(t *testing.T) {
			e := newEngines(t, nodetest.Three(1, 3))
			e.stop(silent)
			begun := time.Now()
			e.want(t, "linux", events.OpPut, put("l", "v"), "stored")
			if took := time.Since(begun); took > 60*time.Millisecond {
				t.Errorf("while %s is silent it takes %v", silent, took)
			}
		})
	}
}

// A node that has paused before is not waited for any longer when it pauses again.
func TestDo_PausesAgain(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		e := newEngines(t, nodetest.Three(1, 3))
		e.want(t, "linux", events.OpPut, put("m", "v"), "stored")
		e.delay.Store(int64(1500 * time.Millisecond))
		e.want(t, "linux", events.OpGet, put("m", ""), "found v")
		time.Sleep(2 * time.Second) // of virtual time, until all have answered
		e.delay.Store(0)
		e.stop("mac")
		begun := time.Now()
		e.want(t, "linux", events.OpGet, put("m", ""), "found v")
		if took := time.Since(begun); took > 200*time.Millisecond {
			t.Errorf("it took %v", took)
		}
	})
}

// A node that takes long is waited for where nobody can take its place, for as long as the request has time.
func TestDo_SlowNodes(t *testing.T) {
	for _, copies := range []events.Copies{2, 3} {
		synctest.Test(t, func(t *testing.T) {
			e := newEngines(t, nodetest.Three(1, copies))
			e.delay.Store(int64(800 * time.Millisecond)) // a put takes two such rounds
			for _, key := range []string{"l1", "l2"} {
				e.want(t, "linux", events.OpPut, put(key, "v"), "stored")
			}
			e.delay.Store(int64(300 * time.Millisecond))
			e.want(t, "linux", events.OpPut, put("m", "v"), "stored")
			for _, key := range []string{"l1", "m", "l2", "m"} {
				e.want(t, "linux", events.OpGet, put(key, ""), "found v")
			}
		})
	}
}

// No request waits for the owner of another one.
func TestDo_NeighboursOfTheSilent(t *testing.T) {
	e := newEngines(t, nodetest.Three(1, 1))
	e.stop("mac")
	var others sync.WaitGroup
	for i := range 64 {
		e.byName["linux"].Do(events.OpPut, put(fmt.Sprint("m", i), "v"), 0, func(events.Answer, error) {
			t.Error("who is silent has answered")
		})
		others.Add(1)
		e.byName["linux"].Do(events.OpPut, put(fmt.Sprint("a", i), "v"), 0, func(a events.Answer, err error) {
			if err != nil || a.Node != "android" {
				t.Errorf("put: %+v, %v", a, err)
			}
			others.Done()
		})
	}
	others.Wait()
}

// All who claim a key have a write at every-match, and are named.
func TestDo_EveryMatch(t *testing.T) {
	t.Parallel()
	of := nodetest.Three(1, events.EveryMatch)
	of.Nodes[1].Rule = `prefix "l1"`
	e := newEngines(t, of)
	var got events.Answer
	answered := make(chan error, 1)
	e.byName["android"].Do(events.OpPut, put("l1", "v"), 0, func(a events.Answer, err error) {
		got = a
		answered <- err
	})
	if err := <-answered; err != nil || fmt.Sprint(got.Owners) != "[linux mac]" {
		t.Errorf("put: by %v, %v", got.Owners, err)
	}
	for _, silent := range []string{"linux", "mac"} {
		e.stop(silent)
		e.want(t, "android", events.OpGet, put("l1", ""), "found v")
	}
}

// What a node refuses because the cluster has a newer map is asked again by that.
func TestDo_NewerMap(t *testing.T) {
	for _, copies := range []events.Copies{1, 3} {
		e := newEngines(t, nodetest.Three(1, copies))
		e.want(t, "linux", events.OpPut, put("m1", "5"), "stored")
		next := nodetest.Swapped(2)
		next.Copies = copies
		b := &bench{t: t, cluster: e.Cluster}
		b.follow(next, "mac", "android")
		outcome := make(chan error, 1)
		e.byName["linux"].Do(events.OpGet, put("m1", ""), 0, func(a events.Answer, err error) {
			if string(a.Value) != "5" {
				t.Errorf("copies = %s: get: %+v", copies, a)
			}
			outcome <- err
		})
		b.follow(next, "linux")
		if err := <-outcome; err != nil {
			t.Errorf("copies = %s: %v", copies, err)
		}
	}
}

// A pipeline that had others answer in place of a node which took long still waits for that node where it needs it.
func TestBatch_SlowNode(t *testing.T) { synctest.Test(t, slowNode) }

func slowNode(t *testing.T) {
	e := newEngines(t, nodetest.Three(1, 3))
	long := strings.Repeat("v", 100_000)
	e.want(t, "mac", events.OpPut, put("l1", long), "stored")
	e.want(t, "mac", events.OpPut, put("l2", "2"), "stored")
	synctest.Wait() // until the third owner has it, too
	e.delay.Store(int64(200 * time.Millisecond))
	batch := e.byName["mac"].NewBatch(func() {}, func() {})
	batch.Submit(events.OpGet, put("l2", ""))
	if got := dedupCache(batch); got != "mac=2" {
		t.Errorf("a get beside a node that takes long: %s", got)
	}
	batch.Submit(events.OpUpdate, events.Request{Key: []byte("l1"), Value: []byte("tail"), Update: events.UpdateAppend})
	batch.Submit(events.OpGet, put("l1", "")) // behind that, and too long to come with it
	if got := dedupCache(batch); got != "stored linux, linux="+long+"tail" {
		t.Errorf("a long value behind a write: %.100s", got)
	}
}
