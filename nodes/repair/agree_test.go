package repair_test

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	"dht/events"
	"dht/nodes/coordinator"
	"dht/nodes/nodetest"
	"dht/nodes/repair"
)

// network leads to nodes in this process; mac may be out of reach.
type network struct {
	*nodetest.Cluster
	rounds map[string]*coordinator.Proposer
	away   atomic.Bool
}

type peer struct {
	*network
	name string
}

func (p peer) Send(op events.Op, reqs []events.Request, done func([]events.Answer, error)) {
	if p.name == "mac" && p.away.Load() {
		done(nil, &coordinator.NoAnswer{Cause: errors.New("it is out of reach")})
		return
	}
	p.rounds[p.name].Do(op, reqs, func(answers []events.Answer) { done(answers, nil) })
}

// ask is for repair, and for the test.
func (n *network) ask(_ context.Context, name string, op events.Op, reqs []events.Request) ([]events.Answer, error) {
	type reply struct {
		answers []events.Answer
		err     error
	}
	done := make(chan reply, 1)
	peer{n, name}.Send(op, reqs, func(answers []events.Answer, err error) { done <- reply{answers, err} })
	r := <-done
	return r.answers, r.err
}

func newNetwork(t *testing.T, missed func(key []byte)) *network {
	n := &network{Cluster: nodetest.NewCluster(t, nodetest.Three(1, 3)), rounds: map[string]*coordinator.Proposer{}}
	for name, node := range n.Nodes {
		n.rounds[name] = coordinator.NewProposer(coordinator.ProposerOptions{Node: node, Missed: missed,
			Peer: func(name string) coordinator.Peer { return peer{n, name} }})
	}
	return n
}

// one asks a node for one thing.
func (n *network) one(t *testing.T, name string, op events.Op, r events.Request) events.Answer {
	t.Helper()
	answers, err := n.ask(t.Context(), name, op, []events.Request{r})
	if err != nil || answers[0].Code != "" {
		t.Fatalf("%s at %s: %+v, %v", op, name, answers, err)
	}
	return answers[0]
}

// An owner that has missed a write gets it with the next round of repair, though it was
// never held for down, and though it has promised somebody to take nothing so old.
func TestRepair_OwnerHasMissedAWrite(t *testing.T) {
	if testing.Short() {
		t.Skip("takes long")
	}
	missed := make(chan []byte, 1)
	n := newNetwork(t, func(key []byte) {
		select {
		case missed <- key:
		default: // that one is enough: it is sent again on a busy machine
		}
	})
	round := 0
	miss := func() (key []byte) {
		n.away.Store(true)
		defer n.away.Store(false)
		n.one(t, "android", events.OpPut, events.Request{Key: []byte("k"), Value: fmt.Append(nil, round), To: "android"})
		return <-missed
	}
	miss() // in an earlier life of android: it has forgotten

	var r *repair.Repair
	over := errors.New("enough")
	r = repair.New(repair.Options{Node: n.Nodes["android"], Ask: n.ask, Failed: func(err error) { t.Error(err) },
		Wait: func(_ context.Context, d time.Duration) error {
			if d < events.BeatEvery/10 { // it only goes slowly
				return nil
			}
			if a := n.one(t, "mac", events.OpGet, events.Request{Key: []byte("k")}); string(a.Value) != fmt.Sprint(round) {
				t.Errorf("after round %d of repair mac has %q", round, a.Value)
			}
			if round++; round == 3 {
				return over
			}
			r.Disagree(miss())
			if round == 2 {
				b := events.LastAt(n.Now().Add(100 * time.Millisecond))
				n.one(t, "mac", events.OpPrepare, events.Request{Key: []byte("k"), Version: b})
			}
			return nil
		}})
	if err := r.Run(t.Context()); !errors.Is(err, over) {
		t.Error(err)
	}
}
