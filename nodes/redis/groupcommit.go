package redis

import (
	"bytes"
	"errors"
	"slices"

	"dht/events"
	"dht/nodes/redis/command"
)

// groupCommitter commits the transactions of a pipeline together. A write to a collection, a script and a MULTI block
// are each a transaction, which must be complete before the next command begins. One at a time, they would limit a
// connection to a few hundred commands a second. The same applies to the ordered commands of order.go.
//
// From the first such command on, the group committer holds back the commands that have already arrived. It then runs
// consecutive ones as one transaction where that is cheaper, and passes the others to the ordinary pipeline.
//
// The commands of one such transaction are a group. It consists of units: single commands, or whole MULTI blocks. This
// file holds the commands and writes their replies, groupcommit_plan.go chooses the groups, and groupcommit_execute.go
// executes one.
//
// Invariants:
//
//   - It never waits for input, and holds nothing when the session reads again.
//   - A group commits atomically, after all earlier commands and before all later ones.
//   - A group is repeated, in smaller parts, only if it has certainly had no effect.
type groupCommitter struct {
	session *session
	held    []heldCall
	planner groupPlanner
}

// heldCall is a command that has been admitted, and not yet begun.
type heldCall struct {
	call
	unit []call // what it executes: itself, or the block of an EXEC; nil if its reply is known already
}

// maxHeld limits the held commands. At that number they are run, even if more have arrived.
const maxHeld = 1024

// hold takes c if it may be grouped with its neighbours. If not, the caller must call [groupCommitter.run] and begin c.
func (g *groupCommitter) hold(c *call) bool {
	s := g.session
	if len(g.held) == 0 && !g.mayBeginWith(c) {
		return false
	}

	// A transaction must be tracked by itself, and so must a read that follows CLIENT CACHING.
	if s.tracker != nil && (!s.isOrdered(c) || s.tracker.hint != cachingDefault) {
		return false
	}

	h := heldCall{call: *c}
	switch {
	case c.err != nil, c.cmd.name == "QUEUED":
		// The reply is known already, and only has to keep its place.
	case c.cmd.name == "MULTI" && s.block == nil:
		// The next commands must be queued, so the block opens now. Only the reply is held.
		s.openBlock()
		h.cmd = &handler{name: c.cmd.name, counts: c.cmd.counts, reply: replyOK}
	// The EXEC takes the queued block with it, so that the next held commands are outside MULTI again.
	// A group must not fail for a watched key.
	case c.cmd.name == "EXEC" && len(c.Args) == 1 && len(s.watched) == 0 && g.canGroupBlock(s.block):
		h.block = s.block
		h.unit = h.block.calls
		s.block = nil
	case g.canGroup(c):
		h.unit = []call{*c}
	default:
		return false
	}

	g.held = append(g.held, h)
	if len(g.held) == maxHeld {
		g.run()
	}
	return true
}

// mayBeginWith reports whether holding may begin with c. That pays only if later commands may have to wait for c, and
// more input is already waiting behind it (s.in.Partial). The state of the session must also allow group commit. That
// state is checked only here, because no held command changes it.
func (g *groupCommitter) mayBeginWith(c *call) bool {
	s := g.session
	switch {
	case c.err != nil || !s.in.Partial():
		return false
	case !s.needsBarrier(c.cmd) && !s.isOrdered(c):
		return false
	case s.monitor != nil, s.mute == muteNext: // each reply must be written or skipped by itself
		return false
	case s.env.Level == events.LevelOne: // a group needs a quorum
		return false
	}

	// At every-match no two keys can commit together.
	return s.server.txns.HasIntents()
}

// canGroup reports whether a command has the same effect within a larger transaction, on any node.
func (g *groupCommitter) canGroup(c *call) bool {
	// A SELECT has to change the session's database before the next command is admitted, so it cannot be held.
	if !c.cmd.isTransactional() || c.cmd.name == "SELECT" || queuedSize(c.Args) > maxGroupedValue {
		return false
	}
	if g.session.server.maySelect(c) { // the keys of a group are fixed in advance
		return false
	}
	// A missing script must be reported even if a later command of the group loads it.
	return !c.namesScript() || g.session.server.scripts.find(string(c.Args[1])) != nil
}

func (g *groupCommitter) canGroupBlock(t *multiBlock) bool {
	if t == nil || t.aborted || len(t.calls) == 0 {
		return false
	}
	return !slices.ContainsFunc(t.calls, func(c call) bool { return !g.canGroup(&c) })
}

// run begins or completes all held commands, in order.
func (g *groupCommitter) run() {
	if len(g.held) == 0 {
		return
	}

	s := g.session
	for rest := g.held; len(rest) > 0 && !s.abandoned(); {
		// n is how many commands to commit together. If it is 0, the first command takes the ordinary pipeline. If a
		// commit fails, rest stays as it is, and the planner next chooses a smaller group.
		n := g.planner.next(s, rest)
		switch {
		case n == 0:
			s.start(&rest[0].call)
			rest = rest[1:]
		case g.commit(rest[:n]):
			rest = rest[n:]
		}
	}

	// The blocks were taken from the session, so [session.discardBlock] does not release their memory.
	for _, h := range g.held {
		if h.block != nil {
			s.server.queuedBytes.Add(-h.block.size)
		}
	}
	g.held = nil
}

// commit executes a group and writes its replies. It reports false if nothing was done; the planner then chooses a
// smaller group.
func (g *groupCommitter) commit(group []heldCall) bool {
	s := g.session
	// The group must follow all earlier commands.
	s.finish()
	if s.abandoned() {
		return false
	}
	defer s.batch.Reset()

	var t delegable
	for _, h := range group {
		if h.unit != nil {
			t.calls = append(t.calls, h.unit...)
			t.units = append(t.units, len(h.unit))
		}
	}

	if s.tracker != nil {
		for i := range t.calls {
			s.trackBeforeCommand(&t.calls[i])
		}
	}

	// Execute the group, here or on the node that coordinates its keys.
	begun := s.startTiming()
	replies, err := s.capture(s.out.Empty(), func() error {
		return s.tryTransaction(t, func() error { return s.executeGroup(t.calls, t.units) })
	})
	if failure, ok := errors.AsType[*groupFailure](err); ok {
		g.planner.failed(len(t.units), failure.LargeKeys)
		return false
	}
	g.planner.succeeded()
	s.invalidateWritten()
	recordTiming(begun, t.calls)

	// Any other error, such as an unknown outcome, is the reply of every unit.
	for i := range group {
		var reply []byte
		if group[i].unit != nil {
			reply, replies = cutUnitReply(replies)
		}
		g.reply(&group[i], reply, err)
	}
	s.reportRefusals()
	_ = commandExecutor{&s.executor}.FlushIfFull()
	return true
}

// reply completes one command of a group, given the replies of its unit or the error of the whole group.
func (g *groupCommitter) reply(h *heldCall, replies []byte, err error) {
	s := g.session
	if h.err != nil {
		s.out.Error(command.ErrorText(h.err))
		return
	}

	s.monitorCall(&h.call)
	if h.block != nil {
		for i := range h.unit {
			s.monitorCall(&h.unit[i])
		}
	}

	start := len(s.out.Buf)
	// In place of the replies of a unit that would have overfilled a collection, there is a marker with the key.
	fullKey, isFull := bytes.CutPrefix(replies, []byte(fullUnitPrefix))
	switch {
	case h.unit == nil:
		_ = h.cmd.reply(s, &h.call) // OK or QUEUED
	case err != nil:
		s.out.Error(command.ErrorText(err))
	case isFull:
		s.writeError(&h.call, &command.FullError{Key: fullKey})
	case h.block != nil:
		s.out.Array(len(h.unit))
		fallthrough
	default:
		s.out.Buf = append(s.out.Buf, replies...)
	}

	if len(s.out.Buf) > start && s.out.Buf[start] == '-' {
		h.cmd.counts.failed.Add(1)
	}
}
