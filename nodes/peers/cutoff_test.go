package peers_test

import (
	"errors"
	"testing"

	"dht/events"
	"dht/events/cutoff"
	"dht/nodes/peers"
)

// The timeout of a message waits for the latest cutoff of its writes, wherever in the message that is.
func TestForward_TimeoutOutlastsEveryCutoff(t *testing.T) {
	r := newRemote(t)
	hurried := r.entry(events.OpPut, "b")
	hurried.Request.Cutoff = cutoff.Passed
	r.router.Cork.During(func() {
		r.Send(r.entry(events.OpPut, "a"))
		r.Send(hurried)
	})

	r.messages[0].done(nil, &peers.NoAnswer{Sent: true, Overdue: true, Cause: errors.New("timeout")})
	r.want("put a b")
	r.delay()
	r.want("put a b", "a: unknown", "b: unknown")
}
