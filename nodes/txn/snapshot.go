package txn

import (
	"dht/events"
	"dht/nodes/coordinator"
)

// NeedsSnapshot reports whether the gets of one message could see half of a transaction, and must not. A get at level
// one promises nothing, and at every-match there are no transactions.
func (m *Manager) NeedsSnapshot(gets []events.Request) bool {
	for i := range gets {
		if gets[i].Level == events.LevelOne || gets[i].Raw {
			return false
		}
	}
	return len(gets) > 1 && m.HasIntents()
}

// Snapshot answers gets with the values that their keys had at one moment. A get of a key that cannot be read fails
// alone.
func (m *Manager) Snapshot(gets []events.Request) []events.Answer {
	t := Txn{ReadOnly: true, OmitValues: true, Route: gets[0].Route, skipsUnreadable: true}
	level := events.LevelQuorum
	for i := range gets {
		r := &gets[i]
		if coordinator.ValidateRequest(r) == nil {
			t.Add(r.Key)
		}
		t.OmitValues = t.OmitValues && r.Head
		if r.Level == events.LevelAll {
			level = r.Level
		}
	}

	var entries map[string]*entry
	t.Do = func(view *View) error {
		entries = view.entries
		return nil
	}
	failure := m.Run(m.coordinator.NewBatch(func() {}, func() {}), level, &t)

	answers := make([]events.Answer, len(gets))
	for i := range gets {
		switch err := coordinator.ValidateRequest(&gets[i]); {
		case err != nil:
			answers[i] = m.node.Refuse(err)
		case failure != nil:
			answers[i] = m.node.Refuse(failure)
		default:
			answers[i] = m.fit(&gets[i], entries[string(gets[i].Key)].read)
		}
	}
	return answers
}

// fit leaves the value out of a, if get does not want it.
func (m *Manager) fit(get *events.Request, a events.Answer) events.Answer {
	switch {
	case get.Head && len(a.Value) > 0:
		a.Bytes = int64(len(a.Value))
		a.Value = nil
	case get.Limit > 0 && len(a.Value) > get.Limit:
		return m.coordinator.RefuseValue(a)
	}
	return a
}
