package archive

import (
	"slices"
	"testing"
	"time"

	"dht/events"
)

func TestRuns_StayBounded(t *testing.T) {
	var rs runs
	next := place{Segment: 1}
	add := func(author events.Author) events.Author {
		next.Offset += 100
		rs = rs.with(next, author)
		return rs.at(next)
	}

	for range 3 * maxConnectionRuns {
		add(events.NewConnection().As("wiki"))
	}
	if n := len(rs); n > maxConnectionRuns+1 || add(events.NewConnection().As("shop")) != "@shop" {
		t.Errorf("got %d runs that end with %q, want few more than %d, with logins", n, rs.at(next), maxConnectionRuns)
	}
	label := events.NewTransaction(events.Version{1}, 2, false)
	if add(events.Author("c:1@shop").In(label)) != events.Author("@shop").In(label) {
		t.Errorf("got %q, want a login that keeps its transaction", rs.at(next))
	}
	if command := events.NewCommand("dht load", time.Now()); add(command) != command {
		t.Errorf("got %q, want a command to stay exact", rs.at(next))
	}

	for i := range 2 * maxRuns {
		add([]events.Author{"@wiki", "@shop"}[i%2])
	}
	if len(rs) > maxRuns+1 || rs.at(next) != "" {
		t.Errorf("got %d runs that end with %q, want at most %d, and no author", len(rs), rs.at(next), maxRuns+1)
	}
	if !slices.Equal(rs.encode().decode(), rs) {
		t.Error("the runs change when they are encoded")
	}
}
