package bus

import (
	"slices"
	"time"

	"github.com/nats-io/nats.go"

	"dht/events"
	"dht/nodes/coordinator"
)

// burstReader answers the gets that have arrived together on one subscription like a Redis pipeline: by one
// [coordinator.Batch], and with one message to one other owner. The subscription waits for that round trip, and the
// gets that arrive meanwhile form the next burst. A get that its first answers do not decide continues alone, so that a
// locked key delays no other.
type burstReader struct {
	server *Server
	batch  *coordinator.Batch // nil until it is needed
	buffer [1]events.Request  // for decoding
}

const (
	// minReadBurst is the least number of messages that is worth making the subscription wait.
	minReadBurst = 4
	// maxBurstDistance limits the round trip for which a get may wait before it is sent.
	maxBurstDistance = time.Millisecond
)

// suits reports whether burst is read as a batch. With fewer than three copies, no owner can replace a frozen one,
// which would then block the subscription until the timeout. While keys move, a batch reads them one at a time.
func (r *burstReader) suits(burst []*nats.Msg) bool {
	if len(burst) < minReadBurst {
		return false
	}

	members := r.server.node.Members()
	view := members.View()
	hasSpareOwners := view.Map.Copies().Replicated() && view.Map.Copies() >= 3
	return hasSpareOwners && view.HandoverDone() && members.MaxDistance(r.server.node.Clock.Now()) < maxBurstDistance
}

// read sends exactly one reply to each message, now or later. It modifies burst.
func (r *burstReader) read(burst []*nats.Msg) {
	s := r.server
	if r.batch == nil {
		r.batch = s.Coordinator.NewBatch(func() {}, func() {})
		r.batch.PrefersOneOwner = true
	}

	begun := time.Now()
	burst = slices.DeleteFunc(burst, func(m *nats.Msg) bool { return !r.submit(m, begun) })
	r.batch.Wait()

	s.Coordinator.Coalesce(func() {
		for i, m := range burst {
			if a := r.batch.FirstOutcome(i); a != nil {
				s.respondAny(events.OpGet, m, []events.Answer{*a}, begun)
				continue
			}
			respond := s.respondLater(events.OpGet, m, 1, begun)
			r.batch.Continue(i, func(a events.Answer) { respond([]events.Answer{a}) })
		}
	})

	r.batch.Reset()
	r.batch.RetryUnresponsive()
}

// submit adds m to the batch and reports true, if m is one plain get. It handles any other message itself.
func (r *burstReader) submit(m *nats.Msg, begun time.Time) bool {
	s := r.server
	if !s.admitReplySubject(m.Reply) {
		return false
	}

	switch reqs, err := s.admitAny(r.buffer[:0], events.OpGet, m); {
	case err != nil:
		s.respondAny(events.OpGet, m, []events.Answer{s.node.Refuse(err)}, begun)
		return false
	case len(reqs) > 1 || !isPlainGet(&reqs[0]):
		s.completeAny(events.OpGet, slices.Clone(reqs), m, begun)
		return false
	default:
		get := &reqs[0]
		r.batch.Submit(events.OpGet, events.Request{Key: get.Key, Head: get.Head, Room: get.Room, Route: get.Route})
		return true
	}
}

// isPlainGet reports whether r is a valid get without a level, a time limit or a size limit of its own.
func isPlainGet(r *events.Request) bool {
	return r.Level == "" && r.Left == 0 && r.Limit == 0 && !r.Raw && coordinator.ValidateRequest(r) == nil
}
