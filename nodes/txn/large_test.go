package txn

import (
	"bytes"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"dht/events"
	"dht/events/intent"
	"dht/nodes/paxos"
	"dht/nodes/peers"
	"dht/nodes/replica"
)

// runLarge runs s with 2,000 further keys, of which m0 is the lowest. It returns for how many others there were
// requests of the given kind while s had to wait for m0.
func (f *fixture) runLarge(s *script, isOfKind func(events.Op, *events.Request) bool) int32 {
	s.Add(keys(numbered("m", 2000))...)
	var requests atomic.Int32
	f.intercept(func(_ string, op events.Op, r *events.Request) error {
		if !replica.IsPing(r) && string(r.Key) != "m0" && isOfKind(op, r) {
			requests.Add(1)
		}
		return nil
	})

	var running sync.WaitGroup
	defer running.Wait()
	running.Go(func() { f.run(s) })
	time.Sleep(200 * time.Millisecond)
	return requests.Load()
}

// While its lowest key is locked, a large transaction reads no other.
func TestLarge_WaitsForALock(t *testing.T) {
	atOneAndThreeCopies(t, "", func(t *testing.T, f *fixture) {
		f.RunClock()
		in := intent.Intent{Transaction: f.node.Clock.Next(), State: intent.Pending, Primary: []byte("m0"),
			Undo: events.Request{Update: events.UpdateSet, Value: []byte("10")}}
		f.send(events.Request{Key: in.Primary, Update: events.UpdateSet, Value: in.Encode(), Raw: true,
			Expires: events.IntentExpires})

		s := f.script("add m1 1, add m0 1")
		if n := f.runLarge(s, func(op events.Op, _ *events.Request) bool { return op == events.OpGet }); n > 0 {
			t.Errorf("%d other keys were read meanwhile", n)
		}
		f.wantResult(s, nil)
		f.wantReplies(s, "1 11")
	})
}

// While an older transaction holds its lowest key, a large one holds no other.
func TestLarge_WaitsForAHold(t *testing.T) {
	atOneAndThreeCopies(t, "", func(t *testing.T, f *fixture) {
		f.RunClock()
		older := paxos.HoldKey([]byte("m0"))
		older.Priority = f.node.Clock.Next()
		time.Sleep(time.Second)

		s := f.script("add m1 1, add m0 1")
		s.then = func(*View) error {
			if s.attempts == 1 {
				f.mustDo("add m0 10")
				f.send(older)
			}
			return nil
		}
		if n := f.runLarge(s, func(_ events.Op, r *events.Request) bool { return r.Reserve }); n > 0 {
			t.Errorf("%d other keys were held meanwhile", n)
		}
		f.wantResult(s, nil)
		f.wantReplies(s, "1 11")
	})
}

// Pipelined reads that fit into one message take effect in the order in which they are sent, so that must be their own.
func TestInLockOrder(t *testing.T) {
	few := keys(numbered("m", peers.MaxRequests))
	if got := inLockOrder(few); !slices.EqualFunc(got, keys(numbered("m", len(few))), bytes.Equal) {
		t.Errorf("%d keys were reordered", len(few))
	}

	many := keys(numbered("m", MaxGroupKeys+1))
	if got := inLockOrder(many); len(got) != len(many) || !slices.IsSortedFunc(got, bytes.Compare) {
		t.Errorf("%d keys were not sorted", len(many))
	}
}
