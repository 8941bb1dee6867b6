package txn

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"

	"dht/events"
	"dht/nodes/coordinator"
	"dht/nodes/replica"
)

// Monitors and metrics see a transaction as one request, on the node that has executed it. They see none of its steps,
// unless it is read-only: its reads are then the client's request.

// unmet is a condition that has kept a transaction from writing.
type unmet struct {
	key       []byte
	condition events.Condition // empty for a [Watch]
}

func (u unmet) String() string {
	if u.condition == "" {
		return fmt.Sprintf("the watched key %.64q has changed", u.key)
	}
	return fmt.Sprintf("the condition %q on %.64q does not hold", u.condition, u.key)
}

// ReportFailure counts and shows a transaction that has failed without a call of [Manager.Run]. It uses only the keys,
// the name and the route of t.
func (m *Manager) ReportFailure(t *Txn, err error) {
	t.begun = m.node.Clock.Now()
	t.err = err
	m.report(t)
}

// report counts and shows the finished transaction t, unless its caller is going to repeat it.
func (m *Manager) report(t *Txn) {
	if errors.Is(t.err, ErrAbandoned) || t.err != nil && t.IsRepeated != nil && t.IsRepeated(t.err) {
		return
	}

	status := t.status()
	took := m.node.Clock.Now().Sub(t.begun)
	m.node.RecordCommit(status, took, func() events.Event {
		e := t.describe()
		e.Status = status
		e.Took = took
		return e
	})
}

func (t *Txn) status() events.Status {
	lostRace := errors.Is(t.err, coordinator.ErrConflict) || errors.Is(t.err, coordinator.ErrAborted) ||
		replica.IsLocked(t.err)
	switch {
	case lostRace: // its code is busy, which is counted as a sign of overload
		return events.StatusError
	case t.err != nil:
		return events.CodeOf(t.err).Status()
	case t.writes:
		return events.StatusStored
	}
	return events.StatusUnchanged
}

// describe returns the event for t, without its status and duration.
func (t *Txn) describe() events.Event {
	e := events.Event{
		Type:   events.EventAnswer,
		Op:     events.OpCommit,
		Route:  cmp.Or(t.Route, events.RouteTCP),
		Commit: &events.CommitSummary{Name: t.Name},
	}
	if len(t.Keys) > 0 {
		e.Key = bytes.Clone(t.Keys[0])
	}

	switch {
	case t.err != nil:
		e.Detail = t.err.Error()
	case t.unmet.key != nil:
		e.Detail = t.unmet.String()
		e.Commit.Add(t.unmet.key, events.StatusUnchanged)
	default:
		for _, s := range t.states {
			if s.change != "" {
				e.Commit.Add(s.entry.key, s.change)
			}
		}
	}
	return e
}
