package setup

import (
	"fmt"
	"slices"
	"strings"

	"dht/events"
	"dht/nodes/placement"
)

// Survival says in one line which further nodes may fail, besides those in down, while every key can still be read
// and written. It returns "" if some keys are unavailable already.
func Survival(m *placement.Map, down []string) string { return PartitionedSurvival(m, down, nil) }

// PartitionedSurvival is like [Survival] if some links are cut. unreachable lists, for a running node, the running
// nodes that it cannot reach. Every key must stay available through every remaining node.
func PartitionedSurvival(m *placement.Map, down []string, unreachable map[string][]string) string {
	needs := m.Needs(nil, []*placement.Map{})
	down = slices.DeleteFunc(slices.Clone(down), func(name string) bool { return !needs.Includes(name) })
	if !tolerates(needs, down, unreachable) {
		return ""
	}
	var needed, idle []string
	for _, name := range m.Names(nil) {
		if !needs.Includes(name) {
			idle = append(idle, name)
		} else if !slices.Contains(down, name) && !tolerates(needs, append(down, name), unreachable) {
			needed = append(needed, name)
		}
	}
	text := fmt.Sprintf("With %s copies", m.Copies())
	switch m.Copies() {
	case 1:
		text = "With one copy"
	case events.EveryMatch:
		text = "With a copy on every matching node"
	}
	if len(down) > 0 {
		text += " and " + listNames(down) + " out of service"
	}
	if len(unreachable) > 0 {
		text += " and broken links"
	}
	switch spare := placement.Spare(m.Copies()) - len(down); {
	case len(needed) > 0:
		text += ", " + listNames(needed) + " may not fail"
	case spare > 1 && len(unreachable) == 0:
		text += fmt.Sprintf(", any %d nodes may fail", spare)
	default:
		text += ", any one node may fail"
	}
	if len(idle) > 0 {
		text += "; no key depends on " + listNames(idle)
	}
	return text + "."
}

// tolerates reports whether each node that is not down reaches enough owners of every key.
func tolerates(needs placement.Needs, down []string, unreachable map[string][]string) bool {
	for node, peers := range unreachable {
		missing := slices.Concat(down, peers)
		slices.Sort(missing)
		if !slices.Contains(down, node) && !needs.Tolerates(slices.Compact(missing)) {
			return false
		}
	}
	return needs.Tolerates(down)
}

// listNames joins at least one name for a sentence, and abbreviates a long list.
func listNames(names []string) string {
	const maxNames = 5
	switch n := len(names); {
	case n == 1:
		return names[0]
	case n <= maxNames:
		return strings.Join(names[:n-1], ", ") + " and " + names[n-1]
	}
	return fmt.Sprintf("%s and %d more", strings.Join(names[:maxNames-1], ", "), len(names)-maxNames+1)
}
