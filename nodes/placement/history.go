package placement

import (
	"slices"

	"dht/events"
)

// maxChanges limits a map's history, which is sent in every [events.Info].
const maxChanges = 32

// After returns a copy of m that follows the map before. Its history is that of before, plus the changes from before to
// m.
func (m *Map) After(before *Map) *Map {
	changes := slices.Clone(before.changes)
	note := func(kind events.MapChangeKind, node string) {
		changes = append(changes, events.MapChange{Epoch: m.epoch, Kind: kind, Node: node})
	}

	if m.copies != before.copies {
		note(events.ChangedCopies, "")
	}
	if m.hashTags != before.hashTags {
		note(events.ChangedHashTags, "")
	}

	for i := range m.nodes {
		switch at := before.Index(m.nodes[i].name); {
		case at < 0:
			note(events.NodeJoined, m.nodes[i].name)
		case before.nodes[at].rule.String() != m.nodes[i].rule.String():
			note(events.ChangedRule, m.nodes[i].name)
		}
	}
	for i := range before.nodes {
		if m.Index(before.nodes[i].name) < 0 {
			note(events.NodeLeft, before.nodes[i].name)
		}
	}

	next := *m
	next.changes = changes[max(0, len(changes)-maxChanges):]
	return &next
}

// Undone returns the changes that m has had after epoch since, and that would be reverted or overridden if the map by
// replaced m. It reports at most one for each node and setting. This detects the edit of an outdated cluster file: if a
// node joined in epoch 5, a file from epoch 4 lacks it, and would remove it again.
//
// m remembers only its latest changes. If those do not reach back to since, a node may have joined in a change that is
// forgotten. So a node of m is also reported as having joined, with the epoch 0, if by lacks it and no remembered
// change names it.
func (m *Map) Undone(by *Map, since uint64) (list []events.MapChange) {
	// Newest first, so that the latest change of each node or setting is the one that is reported.
	for _, c := range slices.Backward(m.changes) {
		here := m.Index(c.Node)
		there := by.Index(c.Node)
		undone := false
		switch c.Kind {
		case events.ChangedCopies:
			undone = m.copies != by.copies
		case events.ChangedHashTags:
			undone = m.hashTags != by.hashTags
		case events.NodeJoined:
			undone = here >= 0 && there < 0
		case events.NodeLeft:
			undone = here < 0 && there >= 0
		case events.ChangedRule:
			undone = here >= 0 && there >= 0 && m.nodes[here].rule.String() != by.nodes[there].rule.String()
		}

		// A change without a Node is that of a setting, which its Kind identifies.
		known := slices.ContainsFunc(list, func(l events.MapChange) bool {
			return l.Node == c.Node && (c.Node != "" || l.Kind == c.Kind)
		})
		if c.Epoch > since && undone && !known {
			list = append(list, c)
		}
	}
	slices.Reverse(list)

	remembersAll := len(m.changes) > 0 && m.changes[0].Epoch <= since+1
	if m.epoch <= since || remembersAll {
		return list
	}

	for i := range m.nodes {
		name := m.nodes[i].name
		isKnown := slices.ContainsFunc(m.changes, func(c events.MapChange) bool { return c.Node == name })
		if by.Index(name) < 0 && !isKnown {
			list = append(list, events.MapChange{Kind: events.NodeJoined, Node: name})
		}
	}
	return list
}
