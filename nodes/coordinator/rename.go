package coordinator

import (
	"fmt"
	"slices"
	"strings"

	"dht/events"
	"dht/nodes/placement"
)

// rename moves a value between two keys with the same set of owners. The coordinator of the old key has the new key
// written by its coordinator, and then deletes the old key if it is unchanged. Other clients may therefore see both
// keys for a moment, but never neither.
type rename struct {
	proposer *Proposer
	m        *placement.Map
	q        *request

	moved events.Answer // the record of the old key
	done  events.Answer // the reply, once the new key is written; no status before
}

// checkRename returns an error unless both keys have the same owners.
func checkRename(m *placement.Map, r *events.Request) error {
	if err := events.CheckKey(r.Other); err != nil {
		return err
	}
	from := m.Names(m.Owners(r.Key, nil))
	to := m.Names(m.Owners(r.Other, nil))
	if !slices.ContainsFunc(to, func(name string) bool { return !slices.Contains(from, name) }) {
		return nil
	}
	return fmt.Errorf("%w: %q belongs to %s, %q to %s: two keys change together only where both have the same owners",
		events.ErrRefused, r.Key, strings.Join(from, ", "), r.Other, strings.Join(to, ", "))
}

// runLocally queues a request at the local proposer.
func (n *rename) runLocally(op events.Op, r events.Request, then func(events.Answer)) {
	step := *n.q // with the same deadline
	step.op = op
	step.r = r
	step.reply = then
	n.proposer.enqueue(&step)
}

// read reads the old key.
func (n *rename) read() {
	r := n.q.r
	if !r.Old {
		r.Old = true
		r.Room = 0
	}
	n.runLocally(events.OpUpdate, r, n.write)
}

// write writes the new key if the old one has a value.
func (n *rename) write(base events.Answer) {
	switch {
	case base.Status == events.StatusAbsent && n.done.Status != "": // another client has deleted it meanwhile
		n.q.reply(n.done)
		return
	case base.Status != events.StatusStored:
		n.fail(base)
		return
	}
	n.moved = base
	to := n.m.NodeName(n.m.Owners(n.q.r.Other, nil)[0])
	put := events.Request{Key: n.q.r.Other, Value: base.Value, Expires: base.Expires, Level: n.q.r.Level,
		Cutoff: n.q.r.Cutoff}
	if to == n.proposer.Node.Name {
		n.runLocally(events.OpPut, put, n.remove)
		return
	}
	put.To = to
	put.Map = n.m.ID()
	n.proposer.send(to, &entry{op: events.OpPut, request: &put, done: func(_ string, a *events.Answer, err error) {
		if err != nil {
			n.remove(n.proposer.Node.Refuse(NoAnswerError(to, events.OpPut, err)))
			return
		}
		n.remove(*a)
	}})
}

// remove deletes the old key, unless it was changed meanwhile.
func (n *rename) remove(written events.Answer) {
	if written.Status != events.StatusStored {
		n.fail(written)
		return
	}
	n.done = n.moved
	n.done.Version = written.Version
	if !n.q.r.Old {
		n.done.Value = nil
	}
	n.runLocally(events.OpUpdate, events.Request{Key: n.q.r.Key, Update: events.UpdateDelete, If: events.IfVersion,
		Before: n.moved.Before, Level: n.q.r.Level, ID: n.q.r.ID}, n.removed)
}

func (n *rename) removed(a events.Answer) {
	switch a.Status {
	case events.StatusDeleted, events.StatusAbsent:
		n.q.reply(n.done)
	case events.StatusUnchanged: // move the new value instead
		n.read()
	default:
		n.fail(a)
	}
}

// fail replies with an error. Once the new key is written, the outcome is unknown.
func (n *rename) fail(why events.Answer) {
	if n.done.Status != "" {
		why = n.proposer.Node.Refuse(fmt.Errorf("%w: %q was written, and %q may still be there: %s",
			events.ErrUnknown, n.q.r.Other, n.q.r.Key, why.Error))
	}
	n.q.reply(why)
}
