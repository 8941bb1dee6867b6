package paxos_test

import (
	"strings"
	"sync"
	"testing"
	"testing/synctest"

	"dht/events"
	"dht/nodes/coordinator"
	"dht/nodes/paxos"
	"dht/nodes/peers"
)

// beforeAccept is a peer that calls a function before it delivers an accept.
type beforeAccept struct {
	peers.Peer
	call func()
}

func (p beforeAccept) Send(op events.Op, reqs []events.Request, done func([]events.Answer, error)) {
	if op == events.OpAccept {
		p.call()
	}
	p.Peer.Send(op, reqs, done)
}

func TestProposer_OvertakenWriteGivesAdvice(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newReplicas(t, 3)
		add := events.Request{Key: []byte("l1"), Update: events.UpdateAdd, Value: []byte("1")}
		r.do(t, "mac", events.OpUpdate, add)
		overtake := sync.OnceFunc(func() { r.do(t, "android", events.OpUpdate, add) })
		r.proposers["linux"] = coordinator.NewProposer(paxos.Options{Node: r.Nodes["linux"],
			Peer: func(name string) peers.Peer { return beforeAccept{direct{r.Nodes[name], &r.cut}, overtake} }})
		got := r.do(t, "linux", events.OpUpdate, add)
		if got.Code != events.ErrUnknown || !strings.Contains(got.Error, "read the key before you repeat it") {
			t.Errorf("got %s %q, want an unknown outcome with advice", got.Status, got.Error)
		}
	})
}
