package quorum_test

import (
	"errors"
	"slices"
	"testing"

	"dht/events"
	"dht/events/quorum"
)

// moving is a quorum that agrees on a record, while the earlier owners pi and nas may hold a newer one.
const moving = "linux found version=2 also-ask=pi+nas, mac found version=2 also-ask=pi+nas"

var (
	found    = result{status: "found", winner: "linux"}
	waiting  = result{undecided: true, err: events.ErrOwnerOffline}
	noQuorum = result{status: "error", err: events.ErrOwnerOffline}
)

var quorumGetCases = []struct {
	rule    string
	answers string
	want    result
}{
	{"one owner is no quorum", "linux found version=1", waiting},
	{"two owners are", "linux found version=1, mac found version=1", found},
	{"the third owner can break a tie", "linux found version=1, mac found version=2", waiting},
	{"all owners differ", "linux found version=1, mac found version=2, android absent", noQuorum},
	{"too many owners refuse", "linux busy, mac busy", noQuorum},
	{"the answer with the value wins", "linux found version=1 omitted, mac found version=1 value=v",
		result{status: "found", winner: "mac"}},
	{"a quorum of tombstones", "linux deleted version=1, mac deleted version=1",
		result{status: "error", winner: "linux", err: events.ErrNotFound}},
	{"a value differs from its tombstone", "linux found version=1, mac deleted version=1", waiting},
	{"an expiry must be written first", "linux deleted version=1 expired, mac deleted version=1 expired", noQuorum},
	{"a newer map ends the get", "mac stale-map map=newer",
		result{status: "error", winner: "mac", err: events.ErrStaleMap}},

	{"earlier owners must answer", moving, waiting},
	{"all of them", moving + ", pi not-stored", waiting},
	{"they hold nothing newer", moving + ", pi not-stored, nas found version=1", found},
	{"one holds something newer", moving + ", pi not-stored, nas found version=3", waiting},
	{"a refusal confirms nothing", moving + ", pi not-stored, nas busy", waiting},
	{"an owner with another record confirms nothing", moving + ", android found version=1", noQuorum},
	{"an unresponsive owner confirms nothing", "linux absent also-ask=pi, mac absent also-ask=pi", waiting},
	{"some may be enough",
		"linux found version=2 also-ask=pi+nas enough=1, mac found version=2 also-ask=pi+nas, pi absent", found},
}

// At three copies, a get returns only a record that two owners share, and that no earlier owner may have replaced.
func TestTally_QuorumGet(t *testing.T) {
	for _, tt := range quorumGetCases {
		tally := quorum.New(quorum.Question{
			Op:     events.OpGet,
			Nodes:  slices.Concat(nodes, []string{"pi", "nas"}),
			Owners: nodes,
			Map:    mapIDs["mine"],
			Need:   2,
		})
		for _, a := range answers(tt.answers) {
			tally.Add(a)
		}

		o := tally.Outcome()
		got := result{undecided: true}
		if tally.Certain() {
			got = result{status: o.Status, winner: o.Winner.Node}
		}
		if errors.Is(o.Err, tt.want.err) {
			got.err = tt.want.err
		} else {
			got.err = o.Err
		}
		if got != tt.want {
			t.Errorf("%s: %s\n got %+v (%v)\nwant %+v (%v)", tt.rule, tt.answers, got, o.Err, tt.want, tt.want.err)
		}
	}
}

// Two answers settle a get only if they show the same written record, and no earlier owner may hold a newer one.
func TestSettled(t *testing.T) {
	for text, want := range map[string]bool{
		"linux found version=1, mac found version=1":             true,
		"linux deleted version=1, mac deleted version=1":         true,
		"linux absent, mac absent":                               true,
		"linux found version=1, mac found version=2":             false,
		"linux found version=1, mac deleted version=1":           false,
		"linux found version=1, mac found version=1 also-ask=pi": false,
		"linux deleted version=1, mac deleted version=1 expired": false,
		"linux busy, mac busy":                                   false,
	} {
		pair := answers(text)
		if quorum.Settled(&pair[0], &pair[1]) != want || quorum.Settled(&pair[1], &pair[0]) != want {
			t.Errorf("%s: want %t in either order", text, want)
		}
	}
}

// A get without a quorum goes to each coordinator at most once, and the first answer is the outcome.
func TestOperation_FallsBackToCoordinators(t *testing.T) {
	const differ = "get linux+mac+android → linux found version=1, mac found version=2"
	const othersRefuse = "get linux+mac+android → mac busy intent, android busy intent"
	const keyIsLocked = "get linux+mac+android → mac busy locked, android busy locked"
	const linuxIsSilent = "get linux+mac+android → mac found version=1, android found version=2"
	for _, tt := range []struct {
		steps []string
		want  error
	}{
		{[]string{"get linux+mac+android → linux absent, mac absent"}, events.ErrNotFound},
		{[]string{differ, "get linux → linux found version=2"}, nil},
		{[]string{differ, "get linux → ", "get mac → mac found version=2"}, nil},
		{[]string{differ, "get linux → ", "get mac → "}, events.ErrOwnerOffline},
		{[]string{othersRefuse, "get linux → linux found version=2"}, nil},
		{[]string{keyIsLocked, "get mac → mac found version=2"}, nil},
		{[]string{linuxIsSilent, "get mac → mac found version=2"}, nil},
		{[]string{linuxIsSilent, "get mac → ", "get linux → linux found version=2"}, nil},
	} {
		q := quorum.Question{Op: events.OpGet, Nodes: nodes, Owners: nodes, Need: 2, Coordinators: nodes[:2]}
		got := play(t, quorum.Begin(q, events.Request{}), tt.steps)
		if !errors.Is(got.Err, tt.want) || got.Err == nil && got.Winner.Version != newer {
			t.Errorf("%q: got version %s (%v), want %v", tt.steps, got.Winner.Version, got.Err, tt.want)
		}
	}
}
