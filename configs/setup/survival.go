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
func Survival(m *placement.Map, down []string) string {
	needs := m.Needs(nil, []*placement.Map{})
	down = slices.DeleteFunc(slices.Clone(down), func(name string) bool { return !needs.Includes(name) })
	if !needs.Tolerates(down) {
		return ""
	}
	var needed, idle []string
	for _, name := range m.Names(nil) {
		if !needs.Includes(name) {
			idle = append(idle, name)
		} else if !slices.Contains(down, name) && !needs.Tolerates(append(down, name)) {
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
	switch spare := placement.Spare(m.Copies()) - len(down); {
	case len(needed) > 0:
		text += ", " + listNames(needed) + " may not fail"
	case spare > 1:
		text += fmt.Sprintf(", any %d nodes may fail", spare)
	default:
		text += ", any one node may fail"
	}
	if len(idle) > 0 {
		text += "; no key depends on " + listNames(idle)
	}
	return text + "."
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
