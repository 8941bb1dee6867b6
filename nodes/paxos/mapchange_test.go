package paxos_test

import (
	"encoding/json"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"dht/events"
	"dht/nodes/coordinator"
	"dht/nodes/paxos"
	"dht/nodes/peers"
	"dht/nodes/placement"
	"dht/nodes/replica"
)

// In each epoch, all nodes propose different maps at the same time. Exactly one wins, and all learn which.
func TestProposer_Change(t *testing.T) {
	for _, copies := range []events.Copies{1, 3} {
		r := newReplicas(t, copies)
		for epoch := uint64(2); epoch < 12; epoch++ {
			var (
				wait sync.WaitGroup
				mu   sync.Mutex // guards what follows
				won  int
				maps = map[events.MapID]int{}
			)
			for name, rounds := range r.proposers {
				wait.Go(func() {
					c := r.Nodes[name].Map().Cluster()
					c.Epoch = epoch
					c.Nodes[1].Rule = fmt.Sprintf("prefix %q", name)
					m, err := rounds.ChangeMap(c)
					for m.Epoch() < epoch {
						for _, other := range r.Nodes { // another node may have adopted the next map already
							_ = r.Nodes[name].HandlePeerInfo(other.Info(), events.PathNATS)
						}
						m, err = rounds.ChangeMap(c)
					}
					mu.Lock()
					defer mu.Unlock()
					if maps[m.ID()]++; err == nil {
						won++
					} else if !errors.Is(err, events.ErrSuperseded) && !errors.Is(err, events.ErrStaleMap) {
						t.Errorf("copies = %s, epoch %d, %s: %v", copies, epoch, name, err)
					}
				})
			}
			if wait.Wait(); won != 1 || len(maps) != 1 {
				t.Fatalf("copies = %s, epoch %d: got %d winners and maps %v, want one of each",
					copies, epoch, won, maps)
			}
		}
	}
}

// A node that missed the vote on the next map is not scheduled for repair: it lacks no record.
func TestProposer_ChangeMissed(t *testing.T) {
	r := newReplicas(t, 3)
	rounds := coordinator.NewProposer(paxos.Options{Node: r.Nodes["linux"],
		Missed: func(key []byte) { t.Errorf("key %q was scheduled for repair", key) },
		Peer: func(name string) peers.Peer {
			away := new(atomic.Bool)
			away.Store(name == "mac")
			return direct{r.Nodes[name], away}
		}})
	c := r.Map.Cluster()
	c.Epoch, c.Nodes[1].Rule = 2, "otherwise"
	if _, err := rounds.ChangeMap(c); err != nil {
		t.Error(err)
	}
}

// Late votes for the current map do not count as votes for the next one.
func TestProposer_ChangeAfterALateVote(t *testing.T) {
	r := newReplicas(t, 3)
	value, err := json.Marshal(r.Map.Cluster())
	if err != nil {
		t.Fatal(err)
	}
	for _, n := range r.Nodes {
		done := make(chan error, 1)
		n.Store.UpdatePendingMap(func(events.Record) (events.Record, bool) {
			return events.Record{Version: n.Clock.Next(), Value: value}, true
		}, func(err error) { done <- err })
		if err := <-done; err != nil {
			t.Fatal(err)
		}
	}
	c := r.Map.Cluster()
	c.Epoch, c.Nodes[1].Rule = 2, "otherwise"
	if m, err := r.proposers["linux"].ChangeMap(c); err != nil || m.Epoch() != 2 {
		t.Errorf("got map %s, %v; want epoch 2", m.ID(), err)
	}
}

// ChangeMap rejects a map that is not a valid successor of the current one.
func TestProposer_ChangeRejectsInvalidMaps(t *testing.T) {
	r := newReplicas(t, 1)
	change := func(f func(*events.Cluster)) (*placement.Map, error) {
		c := r.Map.Cluster()
		c.Epoch = 2
		f(&c)
		return r.proposers["linux"].ChangeMap(c)
	}
	for name, tt := range map[string]struct {
		change func(*events.Cluster)
		want   error
	}{
		"keys without an owner": {func(c *events.Cluster) { c.Nodes = c.Nodes[:2] }, events.ErrConfig},
		"another cluster":       {func(c *events.Cluster) { c.Name = "else" }, events.ErrWrongCluster},
		"a later epoch":         {func(c *events.Cluster) { c.Epoch = 3 }, events.ErrStaleMap},
		"the same epoch":        {func(c *events.Cluster) { c.Epoch, c.Copies = 1, 2 }, events.ErrStaleMap},
	} {
		if m, err := change(tt.change); !errors.Is(err, tt.want) || m.ID() != r.Map.ID() {
			t.Errorf("%s: unexpected result %v, with map %s", name, err, m.ID())
		}
	}
	if m, err := change(func(c *events.Cluster) { c.Epoch = 1 }); err != nil || m.ID() != r.Map.ID() {
		t.Errorf("proposing the current map: got %v, %s; want no error and no change", err, m.ID())
	}
}

// A resent write gets its original outcome, even if the cluster has changed to one copy meanwhile.
func TestProposer_ResendAtOneCopy(t *testing.T) {
	r := newReplicas(t, 3)
	add := events.Request{Key: []byte("l1"), Update: events.UpdateAdd, Value: []byte("1"), ID: []byte("one"),
		Map: r.Map.ID()}
	want := r.do(t, "linux", events.OpUpdate, add)
	c := r.Map.Cluster()
	c.Epoch, c.Copies = 2, 1
	m, err := placement.New(c)
	if err == nil {
		err = r.Nodes["linux"].AdoptMap(m, []*placement.Map{})
	}
	if err != nil {
		t.Fatal(err)
	}
	add.Sent = 1
	if got := r.do(t, "linux", events.OpUpdate, add); want.Status != events.StatusStored || got.Version != want.Version {
		t.Errorf("got %+v, then %+v for the resend; want the same stored version", want, got)
	}
	add.ID = []byte("other")
	if got := r.do(t, "linux", events.OpUpdate, add); got.Code != events.ErrUnknown {
		t.Errorf("a resend that the node may have seen before its start: got %+v, want ErrUnknown", got)
	}
	r.Advance(2 * time.Minute)
	if got := r.do(t, "linux", events.OpUpdate, add); got.Code != events.ErrStaleMap {
		t.Errorf("a resend that the node has never seen: got %+v, want ErrStaleMap", got)
	}
}

// voter is a peer that also handles announcements of a new map.
type voter struct {
	direct
	rounds *paxos.Proposer
}

func (v voter) Send(op events.Op, reqs []events.Request, done func([]events.Answer, error)) {
	if op == events.OpApply {
		done([]events.Answer{v.rounds.Apply(events.AppendRequests(nil, reqs...))}, nil)
		return
	}
	v.direct.Send(op, reqs, done)
}

// Without heartbeats, a node that has voted for a map adopts it when it is announced. A node that has not voted ignores
// the announcement.
func TestProposer_VotersAdoptTheMap(t *testing.T) {
	r := newReplicas(t, 1)
	rounds := r.Proposer("linux", func(name string) peers.Peer {
		missesVote := new(atomic.Bool)
		missesVote.Store(name == "android")
		return voter{direct{r.Nodes[name], missesVote}, r.proposers[name]}
	})
	next := r.Map.Cluster()
	next.Epoch, next.Nodes[1].Rule = 2, "otherwise"
	value, err := json.Marshal(next)
	if err != nil {
		t.Fatal(err)
	}
	if a := rounds.Apply(events.AppendRequests(nil, events.Request{Value: value})); a.Status != events.StatusStored {
		t.Fatalf("apply: %+v", a)
	}
	for name, want := range map[string]uint64{"linux": 2, "mac": 2, "android": 1} {
		if got := r.Nodes[name].Map().Epoch(); got != want {
			t.Errorf("%s is at epoch %d, want %d", name, got, want)
		}
	}
}

// A node that was declared lost cannot rejoin while another node may hold the only remaining copy of a write.
func TestChangeMap_RejoinWaitsForRemoval(t *testing.T) {
	r := newReplicas(t, 2)
	removed := r.Map.Cluster()
	removed.Epoch, removed.Nodes, removed.Lost = 2, removed.Nodes[1:], map[string]uint64{"linux": 2}
	mac, android := r.Nodes["mac"], r.Nodes["android"]
	m, err := r.proposers["mac"].ChangeMap(removed)
	if err := errors.Join(err, android.AdoptMap(m, []*placement.Map{})); err != nil {
		t.Fatal(err)
	}
	back, forgotten := r.Map.Cluster(), m.Cluster()
	back.Epoch, back.Lost = 3, removed.Lost
	forgotten.Epoch, forgotten.Lost = 3, nil
	for _, next := range []events.Cluster{back, forgotten} {
		if _, err := r.proposers["mac"].ChangeMap(next); !errors.Is(err, events.ErrBusy) {
			t.Fatalf("proposing %+v returned %v, want ErrBusy", next, err)
		}
		value, _ := json.Marshal(next)
		accept := events.Request{Map: m.ID(), Version: mac.Clock.Next(), Value: value} // as from an older proposer
		if a := r.do(t, "android", events.OpAccept, accept); a.Code != events.ErrBusy {
			t.Fatalf("the vote on %+v is %+v, want ErrBusy", next, a)
		}
	}
	for n, peer := range map[*replica.Node]*replica.Node{mac: android, android: mac} {
		n.MarkRepaired(m.ID())
		err := n.CountMisplaced(func() error { return nil })
		if err := errors.Join(err, peer.HandlePeerInfo(n.Info(), events.PathNATS)); err != nil {
			t.Fatal(err)
		}
	}
	if _, err := r.proposers["mac"].ChangeMap(back); err != nil {
		t.Errorf("after the removal: %v", err)
	}
}
