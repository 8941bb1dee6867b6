package link_test

import (
	"maps"
	"strings"
	"testing"
	"time"

	"dht/events/link"
)

func TestObjections(t *testing.T) {
	position := map[string]time.Duration{"home1": 0, "home2": 0, "cabin1": 40, "cabin2": 40, "town": 80, "abroad": 400}
	distance := func(from, to string) time.Duration { return (position[from] - position[to]).Abs() * time.Millisecond }
	for owners, want := range map[string]map[string]int{
		"cabin1 home1 home2":  {"cabin1": 2},
		"home1 cabin1 cabin2": {"home1": 2},
		"home1 cabin1 town":   nil,
		"abroad home1 cabin1": {"abroad": 2},
		"home1 cabin1":        nil,
		"home1":               nil,
	} {
		if got := link.Objections(strings.Fields(owners), 2, distance); !maps.Equal(got, want) {
			t.Errorf("%s: got %v, want %v", owners, got, want)
		}
	}
}
