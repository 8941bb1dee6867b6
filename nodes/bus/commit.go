package bus

import (
	"fmt"
	"runtime"
	"slices"
	"time"

	"github.com/nats-io/nats.go"

	"dht/events"
	"dht/nodes/delegate"
)

// A message on dht.any.commit has several updates, of which all are applied or none. It runs like a Redis
// transaction, on this node or on the coordinator of a contended key, and its reply is one answer.

// Each commit in flight holds its message and a goroutine, which counts as commitOverhead bytes.
const (
	maxCommitBytes = 64 << 20
	commitOverhead = 16 << 10
)

// handleCommit starts the commit in m, and sends exactly one reply.
func (s *Server) handleCommit(op events.Op, m *nats.Msg) {
	if !s.admitReplySubject(m.Reply) || !s.admitClientWrite(op, m) {
		return
	}

	begun := time.Now()
	size := int64(len(m.Data) + commitOverhead)
	entries, err := s.admitAny(nil, op, m)
	if err == nil && !s.group.commitBytes.TryAcquire(size) {
		err = fmt.Errorf("%w: %s has too many commits in flight: try again", events.ErrBusy, s.node.Name)
	}
	if err != nil {
		s.respondAny(op, m, []events.Answer{s.node.Refuse(err)}, begun)
		return
	}

	s.group.commits.Go(func() {
		defer s.group.commitBytes.Release(size)
		growStack()

		commit := delegate.Commit{
			Tenant:  s.Subjects.UserOf(m.Subject),
			Author:  entries[0].Author,
			Cutoff:  s.node.Cutoffs.UntilPause(),
			Message: m.Data,
		}
		s.delegator.Commit(commit, entries, func(answer events.Answer, err error) {
			if err != nil {
				answer = s.node.Refuse(err)
			}
			answer.Node = s.node.Name

			if s.publisher.watch.on.Load() {
				s.publisher.Observe(op, entries, slices.Repeat([]events.Answer{answer}, len(entries)), time.Since(begun))
			}
			s.respondAny(op, m, []events.Answer{answer}, begun)
		})
	})
}

// growStack grows the caller's stack to what a commit needs. That is cheap while the stack is shallow. The runtime
// would otherwise copy a deep one several times.
//
//go:noinline
func growStack() {
	var frame [16 << 10]byte
	runtime.KeepAlive(&frame)
}
