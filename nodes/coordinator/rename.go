package coordinator

import (
	"fmt"
	"slices"
	"strings"

	"dht/events"
	"dht/nodes/placement"
)

// rename moves a value from one key to another where the same nodes own both, in whatever
// order. Who coordinates the old key does it, in steps: the new key is written first, by
// its own coordinator, and the old one deleted only if it still is what was moved. So
// others may find both meanwhile, never none.
type rename struct {
	proposer *Proposer
	m        *placement.Map
	q        *request

	moved events.Answer // what stood under the old key
	done  events.Answer // to the write of the new one; without a status: there was none yet
}

// checkRename refuses a rename to a key that other nodes own.
func checkRename(m *placement.Map, r *events.Request) error {
	if err := events.CheckKey(r.Other); err != nil {
		return err
	}
	from, to := m.Names(m.Owners(r.Key, nil)), m.Names(m.Owners(r.Other, nil))
	if !slices.ContainsFunc(to, func(name string) bool { return !slices.Contains(from, name) }) {
		return nil
	}
	return fmt.Errorf("%w: %q belongs to %s, %q to %s: two keys change together only where both have the same owners",
		events.ErrRefused, r.Key, strings.Join(from, ", "), r.Other, strings.Join(to, ", "))
}

// runLocally lets this node run a step.
func (n *rename) runLocally(op events.Op, r events.Request, then func(events.Answer)) {
	n.proposer.enqueue(&request{op: op, r: r, deadline: n.q.deadline, reply: then})
}

// read finds out what is to be moved.
func (n *rename) read() {
	r := n.q.r
	if !r.Old {
		r.Old, r.Room = true, 0
	}
	n.runLocally(events.OpUpdate, r, n.write)
}

// write writes the new key, if there is something to be moved.
func (n *rename) write(stands events.Answer) {
	switch {
	case stands.Status == events.StatusAbsent && n.done.Status != "": // by now somebody else has deleted it
		n.q.reply(n.done)
		return
	case stands.Status != events.StatusStored:
		n.fail(stands)
		return
	}
	n.moved = stands
	to := n.m.NodeName(n.m.Owners(n.q.r.Other, nil)[0])
	put := events.Request{Key: n.q.r.Other, Value: stands.Value, Expires: stands.Expires, Level: n.q.r.Level}
	if to == n.proposer.Node.Name {
		n.runLocally(events.OpPut, put, n.remove)
		return
	}
	put.To, put.Map = to, n.m.ID()
	n.proposer.send(to, &entry{op: events.OpPut, request: put, done: func(a events.Answer, err error) {
		if err != nil {
			a = n.proposer.Node.Refuse(NoAnswerError(to, events.OpPut, err))
		}
		n.remove(a)
	}})
}

// remove deletes the old key, unless it was changed meanwhile.
func (n *rename) remove(written events.Answer) {
	if written.Status != events.StatusStored {
		n.fail(written)
		return
	}
	n.done = n.moved
	if n.done.Version = written.Version; !n.q.r.Old {
		n.done.Value = nil
	}
	n.runLocally(events.OpUpdate, events.Request{Key: n.q.r.Key, Update: events.UpdateDelete, If: events.IfVersion,
		Before: n.moved.Before, Level: n.q.r.Level, ID: n.q.r.ID}, n.removed)
}

func (n *rename) removed(a events.Answer) {
	switch a.Status {
	case events.StatusDeleted, events.StatusAbsent:
		n.q.reply(n.done)
	case events.StatusUnchanged: // it is to be moved as it is now
		n.read()
	default:
		n.fail(a)
	}
}

// fail answers why it went no further: once the new key was written nobody can say that
// nothing was done.
func (n *rename) fail(why events.Answer) {
	if n.done.Status != "" {
		why = n.proposer.Node.Refuse(fmt.Errorf("%w: %q was written, and %q may still be there: %s",
			events.ErrUnknown, n.q.r.Other, n.q.r.Key, why.Error))
	}
	n.q.reply(why)
}
