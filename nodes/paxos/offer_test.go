package paxos_test

import (
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"dht/events"
	"dht/nodes/peers"
)

// refusing is a reliable peer that fails every request in one way, once that is set.
type refusing struct {
	direct
	code *events.Code
}

func (refusing) Reliable() bool { return true }

func (p refusing) Send(op events.Op, reqs []events.Request, done func([]events.Answer, error)) {
	// The delay lets the offer leave before the prepare has failed.
	time.AfterFunc(time.Millisecond, func() {
		if *p.code == "" {
			p.direct.Send(op, reqs, done)
			return
		}
		done(slices.Repeat([]events.Answer{p.node.Refuse(*p.code)}, len(reqs)), nil)
	})
}

// An offer that no store has accepted does not make the outcome unknown.
func TestOffer_RefusedIsNotUnknown(t *testing.T) {
	codes := []events.Code{"", events.ErrStaleMap, events.ErrBusy, events.ErrBadRequest, events.ErrReadOnly}
	for _, code := range codes {
		synctest.Test(t, func(t *testing.T) {
			r, refusal := newReplicas(t, 3), new(events.Code)
			r.proposers["linux"].Peer = func(name string) peers.Peer {
				return refusing{direct{r.Nodes[name], &r.cut}, refusal}
			}
			r.do(t, "linux", events.OpPut, events.Request{Key: []byte("tickets"), Level: events.LevelAll})
			*refusal = code
			r.cut.Store(true)
			a := r.do(t, "linux", events.OpPut, events.Request{Key: []byte("l"), Value: []byte("v")})
			if a.Code != events.ErrOwnerOffline {
				t.Errorf("rejected with %q: got %s, want ErrOwnerOffline", code, a.Error)
			}
		})
	}
}
