package peers_test

import (
	"fmt"
	"slices"
	"testing"

	"dht/events"
	"dht/events/cutoff"
	"dht/nodes/peers"
)

// The callbacks of probes send writes, so each runs once, and in order. That holds even if a callback starts another
// probe, or if an answer arrives meanwhile.
func TestProbe_CallsBackOnceAndInOrder(t *testing.T) {
	r := newRemote(t)
	var got []string
	note := func(name string) func(error) {
		return func(err error) { got = append(got, fmt.Sprint(name, " ", err)) }
	}
	r.Send(r.entry(events.OpGet, "a"))
	r.Probe(func(err error) {
		note("first")(err)
		r.Probe(note("third"))
		r.replyToAll()
	})
	r.Probe(note("second"))
	r.replyToAll()

	if want := []string{"first <nil>", "second <nil>", "third <nil>"}; !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}

// A probe of a node that does not answer ends after two hedge delays.
func TestProbe_UnresponsiveNode(t *testing.T) {
	r := newRemote(t)
	var got []error
	r.Probe(func(err error) { got = append(got, err) })
	r.delay()
	r.delay()
	if len(got) != 1 || !peers.WasNotSent(got[0]) {
		t.Errorf("got %v, want one error", got)
	}
}

// An owner that is slow moves to the end. No owner is lost or listed twice.
func TestPreferred_SlowOwnerComesLast(t *testing.T) {
	r := newRemote(t)
	r.LowerHealth(peers.Slow)
	m := r.cluster.Map
	got := m.Names(r.router.Preferred(m, []int{m.Index("mac"), m.Index("linux"), m.Index("android")}, peers.KindGet))
	if want := []string{"linux", "android", "mac"}; !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}

// An offer needs the node's ticket, and a cutoff on its clock. After a failure, the ticket may be outdated.
func TestTakesOffers(t *testing.T) {
	r := newRemote(t)
	r.Link().Clock = cutoff.Remote{} // as before its first heartbeat
	r.Send(r.entry(events.OpPrepare, "a"))
	r.replyToAll()
	if r.TakesOffers() {
		t.Error("the node takes offers while its clock is unknown")
	}

	now := r.cluster.Nodes["linux"].Cutoffs.Now()
	r.Link().Clock.Set(now, now)
	if !r.TakesOffers() {
		t.Error("the node takes no offers, although its ticket and its clock are known")
	}

	r.Send(r.entry(events.OpPrepare, "b"))
	r.messages[1].done(nil, &peers.NoAnswer{Sent: true, Cause: errBroken})
	if r.TakesOffers() {
		t.Error("the node takes offers after it has failed to reply")
	}
}
