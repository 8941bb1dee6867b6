package peers_test

import (
	"testing"

	"dht/events"
	"dht/nodes/peers"
)

// sendBundle sends count requests, of which the first is for the key k, and checks that it gets exactly their answers.
func (r *remote) sendBundle(op events.Op, count int) {
	fill := func(i int, request *events.Request) {
		request.Key = []byte("-")
		if i == 0 {
			request.Key = []byte("k")
		}
	}
	r.SendBundle(op, count, fill, func(answers []events.Answer, err error) {
		if err == nil && len(answers) != count {
			r.t.Errorf("a bundle of %d has got %d answers", count, len(answers))
		}
	})
}

func TestSendWithNextBundle(t *testing.T) {
	t.Run("it rides with accepts only", func(t *testing.T) {
		r := newRemote(t)
		r.SendWithNextBundle(r.entry(events.OpAccept, "a"))
		r.sendBundle(events.OpPrepare, 1)
		r.sendBundle(events.OpAccept, 2)
		r.replyToAll()
		r.delay()
		r.want("prepare k, accept k a", "a: answered")
	})

	t.Run("what does not fit follows alone", func(t *testing.T) {
		r := newRemote(t)
		r.SendWithNextBundle(r.entry(events.OpAccept, "a"))
		r.SendWithNextBundle(r.entry(events.OpAccept, "b"))
		r.sendBundle(events.OpAccept, peers.MaxRequests-1)
		r.replyToAll()
		r.want("accept k a", "a: answered")

		r.delay()
		r.replyToAll()
		r.want("accept k a, accept b", "a: answered", "b: answered")
	})

	t.Run("it shares the bundle's failure", func(t *testing.T) {
		r := newRemote(t)
		r.SendWithNextBundle(r.entry(events.OpAccept, "a"))
		r.sendBundle(events.OpAccept, 2)
		r.messages[0].done(nil, &peers.NoAnswer{Sent: true})
		r.want("accept k a", "a: unknown")
	})
}
