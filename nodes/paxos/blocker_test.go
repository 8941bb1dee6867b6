package paxos_test

import (
	"testing"
	"time"

	"dht/events"
	"dht/nodes/nodetest"
	"dht/nodes/paxos"
	"dht/nodes/peers"
)

// resolveRecorder records when an intent is first passed to Resolve, and leaves it in place.
type resolveRecorder struct {
	paxos.Transactions
	at chan time.Time
}

func (r resolveRecorder) Resolve(...[]byte) {
	select {
	case r.at <- time.Now():
	default:
	}
}

// An unresponsive node may have left the lock behind, so a reader does not wait for its heartbeats to be missed.
func TestBlocker_UnresponsiveNodeShortensWait(t *testing.T) {
	for _, tt := range []struct {
		name         string
		unresponsive bool
		want         time.Duration
	}{
		{"all nodes answer", false, time.Second},
		{"mac is unresponsive", true, 200 * time.Millisecond},
	} {
		scenario(t, tt.name, nodetest.Three(1, 3), func(t *testing.T, n *network) {
			recorder := resolveRecorder{at: make(chan time.Time, 1)}
			o := paxos.Options{
				Node:    n.Nodes["linux"],
				Peer:    func(to string) peers.Peer { return wire{n, to} },
				Timeout: n.Patience,
			}
			n.proposers["linux"] = paxos.New(o, func(*paxos.Proposer) paxos.Transactions { return recorder })
			n.plant(intent(), "linux", "mac", "android")
			n.exchangeInfos()

			if tt.unresponsive {
				n.route(func(m message) fate {
					if m.to == "mac" {
						return fate{delay: never}
					}
					return fate{}
				})
				n.proposers["linux"].Router.Node("mac").Probe(func(error) {})
			}
			n.wait(200 * time.Millisecond)

			begun := time.Now()
			n.do("linux", events.OpGet, events.Request{})
			if waited := (<-recorder.at).Sub(begun); waited < tt.want || waited > tt.want+150*time.Millisecond {
				t.Errorf("the intent is resolved after %v, want about %v", waited, tt.want)
			}
		})
	}
}
