package bus

import (
	"fmt"
	"slices"
	"time"

	"github.com/nats-io/nats.go"

	"dht/events"
	"dht/nodes/txn"
)

// A message on dht.any.commit has several updates, of which all are applied or none. It runs as a [txn.Txn], like a
// Redis transaction, and its reply is one answer.

// Each commit in flight holds its message and a goroutine, which counts as commitOverhead bytes.
const (
	maxCommitBytes = 64 << 20
	commitOverhead = 16 << 10
)

var errNotAtomic = events.SubcodeNotAtomic.Errorf(
	`%w: with copies = "every-match", keys cannot change together; nothing was done`, events.ErrRefused)

// handleCommit starts the commit in m, and sends exactly one reply.
func (s *Server) handleCommit(op events.Op, m *nats.Msg) {
	if !s.admitReplySubject(m.Reply) || !s.admitClientWrite(op, m) {
		return
	}

	begun := time.Now()
	size := int64(len(m.Data) + commitOverhead)
	entries, err := s.admitAny(op, m)
	if err == nil && !s.group.commitBytes.TryAcquire(size) {
		err = fmt.Errorf("%w: %s has too many commits in flight: try again", events.ErrBusy, s.node.Name)
	}
	if err != nil {
		s.respondAny(op, m, []events.Answer{s.node.Refuse(err)}, begun)
		return
	}

	s.group.commits.Go(func() {
		defer s.group.commitBytes.Release(size)
		t := &txn.Txn{Tenant: s.Subjects.UserOf(m.Subject)}
		answer, err := s.commit(t, entries)
		if err != nil {
			answer = s.node.Refuse(err)
		}
		answer.Node = s.node.Name

		s.publisher.Observe(op, entries, slices.Repeat([]events.Answer{answer}, len(entries)), time.Since(begun))
		s.respondAny(op, m, []events.Answer{answer}, begun)
		t.Wait()
	})
}

// commit runs t, which applies entries if all their conditions hold.
func (s *Server) commit(t *txn.Txn, entries []events.Request) (answer events.Answer, err error) {
	for i := range entries {
		if err := checkCommitEntry(&entries[i]); err != nil {
			return answer, inEntry(i, err)
		}
		t.Add(entries[i].Key)
		if len(t.Keys) <= i {
			return answer, inEntry(i, fmt.Errorf("%w: an earlier entry has the same key", events.ErrBadRequest))
		}
	}
	if !s.Transactions.CanCommit(t.Keys) { // a message never has too many keys
		return answer, errNotAtomic
	}

	// A failed condition is no error of the body. It may rest on the write of another transaction in the same group,
	// and so counts only if the group commits.
	t.Do = func(view *txn.View) (err error) {
		answer, err = applyCommit(view, entries)
		return err
	}

	batch := s.Coordinator.NewBatch(func() {}, func() {})
	batch.Author = entries[0].Author
	batch.Cutoff = s.node.Cutoffs.UntilPause()
	err = s.Transactions.Run(batch, events.LevelQuorum, t)
	return answer, err
}

// inEntry adds the number of entry i to an error.
func inEntry(i int, err error) error { return fmt.Errorf("%w (entry %d)", err, i+1) }

// checkCommitEntry returns an error if r is not allowed in a commit.
func checkCommitEntry(r *events.Request) error {
	kinds := []events.Update{events.UpdateSet, events.UpdateDelete, events.UpdateAdd, events.UpdateCheck}
	conditions := []events.Condition{"", events.IfAbsent, events.IfPresent, events.IfVersion}
	switch {
	case !slices.Contains(kinds, r.Update):
		return fmt.Errorf(`%w: "update" must be set, delete, add or check`, events.ErrBadRequest)
	case !slices.Contains(conditions, r.If):
		return fmt.Errorf(`%w: "if" must be absent, present or version`, events.ErrBadRequest)
	case r.Update == events.UpdateCheck && r.If == "":
		return fmt.Errorf(`%w: a check needs a condition in "if"`, events.ErrBadRequest)
	case (r.If == events.IfVersion) == r.Before.IsZero():
		return fmt.Errorf(`%w: "if":"version" and a version in "before" must be sent together`, events.ErrBadRequest)
	}
	return events.CheckKey(r.Key)
}

// applyCommit is the body of the transaction. It writes nothing if a condition does not hold. An error discards its
// writes.
func applyCommit(view *txn.View, entries []events.Request) (events.Answer, error) {
	do := func(op events.Op, r events.Request) (events.Answer, error) {
		view.Submit(op, r)
		return view.Outcome(view.Len() - 1)
	}

	for i := range entries {
		r := &entries[i]
		current, err := do(events.OpGet, events.Request{Key: r.Key, Head: true})
		if err != nil {
			return events.Answer{}, inEntry(i, err)
		}
		if !conditionHolds(r, &current) {
			return events.Answer{Status: events.StatusUnchanged, Key: r.Key}, nil
		}
	}

	for i, r := range entries {
		if r.Update == events.UpdateCheck {
			continue
		}

		write := events.Request{
			Key:     r.Key,
			Update:  r.Update,
			Value:   r.Value,
			TTL:     r.TTL,
			Expires: r.Expires,
			Keep:    r.Keep,
		}
		if _, err := do(events.OpUpdate, write); err != nil {
			return events.Answer{}, inEntry(i, err)
		}
	}
	return events.Answer{Status: events.StatusStored}, nil
}

// conditionHolds reports whether the condition of r holds for its key, which was read as current.
func conditionHolds(r *events.Request, current *events.Answer) bool {
	found := current.Status == events.StatusFound
	switch r.If {
	case events.IfAbsent:
		return !found
	case events.IfPresent:
		return found
	case events.IfVersion:
		return found && current.Version == r.Before
	}
	return true
}
