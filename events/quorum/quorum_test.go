package quorum_test

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"dht/events"
	"dht/events/quorum"
)

var (
	clock = events.NewClock(time.Now)
	older = clock.Next()
	newer = clock.Next()
	last  = clock.Next()
	nodes = []string{"linux", "mac", "android"}
)

// The versions and cluster maps that an answer can name.
var (
	versions = map[string]events.Version{"1": older, "2": newer, "3": last}
	mapIDs   = map[string]events.MapID{
		"older": {Epoch: 1, Hash: 1},
		"mine":  {Epoch: 2, Hash: 2},
		"other": {Epoch: 2, Hash: 7},
		"newer": {Epoch: 3, Hash: 3},
	}
)

// answers parses a list such as "linux absent also-ask=mac+pi, mac found version=2". Each answer has a node, a status,
// and any further fields of [events.Answer] by name. "intent" marks a refusal because of a leftover intent, "expired" a
// value that has expired, and "omitted" a value that the answer leaves out.
func answers(text string) (list []events.Answer) {
	for part := range strings.SplitSeq(text, ", ") {
		words := strings.Fields(part)
		if len(words) < 2 {
			continue
		}

		a := events.Answer{Node: words[0], Status: events.Status(words[1])}
		if a.Node == "linux" {
			a.Owner = 1
		}
		for _, field := range words[2:] {
			switch name, value, _ := strings.Cut(field, "="); name {
			case "version":
				a.Version = versions[value]
			case "before":
				a.Before = versions[value]
			case "also-ask":
				a.AlsoAsk = strings.Split(value, "+")
			case "map":
				a.Map = mapIDs[value]
			case "enough":
				a.Enough, _ = strconv.Atoi(value)
			case "value":
				a.Value = []byte(value)
				a.Bytes = int64(len(value))
			case "omitted":
				a.Bytes = 1
			case "expired":
				a.Expires = 1
			case "locked":
				a.Code = events.ErrBusy
				a.Subcode = events.SubcodeKeyLocked
			case "intent":
				a.Code = events.ErrBusy
			default:
				panic("unknown field in an answer: " + field)
			}
		}
		list = append(list, a)
	}
	return list
}

// result is the state of a tally after some answers.
type result struct {
	undecided bool // it waits for more answers, so it has no status or winner
	status    events.Status
	winner    string // the node whose answer decides
	err       error  // if no further answer arrives
}

func TestTally(t *testing.T) {
	for _, tt := range tallyCases {
		tally := quorum.New(quorum.Question{Op: tt.op, Nodes: nodes, Owners: strings.Fields(tt.owners)})
		for _, a := range answers(tt.answers) {
			tally.Add(a)
		}

		o := tally.Outcome()
		got := result{undecided: true, err: o.Err}
		if tally.Decided() {
			got = result{status: o.Status, winner: o.Winner.Node, err: o.Err}
		}

		sameDecision := got.undecided == tt.want.undecided && got.status == tt.want.status && got.winner == tt.want.winner
		if !sameDecision || !errors.Is(got.err, tt.want.err) {
			t.Errorf("%s of %s: %s\n got %+v (%v)\nwant %+v (%v)",
				tt.op, tt.owners, tt.answers, got, got.err, tt.want, tt.want.err)
		}
	}
}

var tallyCases = []struct {
	op      events.Op
	owners  string
	answers string
	want    result
}{
	{
		op:      events.OpPut,
		owners:  "linux",
		answers: "",
		want:    result{undecided: true, err: events.ErrUnknown},
	},
	{
		op:      events.OpPut,
		owners:  "linux",
		answers: "mac not-stored, android not-stored",
		want:    result{undecided: true, err: events.ErrUnknown},
	},
	{
		op:      events.OpPut,
		owners:  "linux",
		answers: "linux stored",
		want:    result{status: "stored", winner: "linux"},
	},
	{
		op:      events.OpPut,
		owners:  "linux",
		answers: "linux superseded version=2",
		want:    result{status: "error", winner: "linux", err: events.ErrSuperseded},
	},
	{
		op:      events.OpPut,
		owners:  "linux",
		answers: "linux not-stored",
		want:    result{status: "error", winner: "linux", err: events.ErrRefused},
	},
	{
		op:      events.OpPut,
		owners:  "linux",
		answers: "linux stale-map",
		want:    result{status: "error", winner: "linux", err: events.ErrStaleMap},
	},
	{
		op:      events.OpPut,
		owners:  "linux",
		answers: "linux busy",
		want:    result{status: "error", winner: "linux", err: events.ErrBusy},
	},
	{
		op:      events.OpPut,
		owners:  "linux",
		answers: "linux readonly",
		want:    result{status: "error", winner: "linux", err: events.ErrReadOnly},
	},
	{
		op:      events.OpPut,
		owners:  "linux",
		answers: "linux error",
		want:    result{status: "error", winner: "linux", err: events.ErrInternal},
	},
	{
		op:      events.OpPut,
		owners:  "linux mac",
		answers: "linux stored",
		want:    result{undecided: true, err: events.ErrUnknown},
	},
	{
		op:      events.OpPut,
		owners:  "linux mac",
		answers: "linux stored, mac stored",
		want:    result{status: "stored", winner: "linux"},
	},
	{
		op:      events.OpPut,
		owners:  "linux mac",
		answers: "linux stored, mac superseded version=2",
		want:    result{status: "error", winner: "mac", err: events.ErrSuperseded},
	},
	{
		op:      events.OpPut,
		owners:  "linux mac",
		answers: "linux stored, mac superseded version=2",
		want:    result{status: "error", winner: "mac", err: events.ErrUnknown},
	},
	{
		op:      events.OpPut,
		owners:  "linux mac",
		answers: "linux busy, mac stored",
		want:    result{status: "error", winner: "linux", err: events.ErrUnknown},
	},
	{
		op:      events.OpPut,
		owners:  "linux mac",
		answers: "linux busy",
		want:    result{undecided: true, err: events.ErrUnknown},
	},
	{
		op:      events.OpPut,
		owners:  "linux mac",
		answers: "linux busy, mac busy",
		want:    result{status: "error", winner: "linux", err: events.ErrBusy},
	},
	{
		op:      events.OpDelete,
		owners:  "linux mac",
		answers: "linux absent, mac busy",
		want:    result{status: "error", winner: "mac", err: events.ErrUnknown},
	},
	{
		op:      events.OpUpdate,
		owners:  "linux mac",
		answers: "linux busy",
		want:    result{undecided: true, err: events.ErrBusy},
	},
	{
		op:      events.OpDelete,
		owners:  "linux",
		answers: "linux deleted",
		want:    result{status: "deleted", winner: "linux"},
	},
	{
		op:      events.OpDelete,
		owners:  "linux",
		answers: "linux absent",
		want:    result{status: "absent", winner: "linux"},
	},
	{
		op:      events.OpDelete,
		owners:  "linux mac",
		answers: "linux absent, mac deleted",
		want:    result{status: "deleted", winner: "mac"},
	},
	{
		op:      events.OpDelete,
		owners:  "linux mac",
		answers: "linux absent version=3 before=1, mac deleted version=3 before=2",
		want:    result{status: "deleted", winner: "mac"},
	},
	// mac had missed a delete
	{
		op:      events.OpDelete,
		owners:  "linux mac",
		answers: "linux absent version=3 before=2, mac deleted version=3 before=1",
		want:    result{status: "absent", winner: "linux"},
	},
	// The request to mac was repeated.
	{
		op:      events.OpDelete,
		owners:  "linux mac",
		answers: "linux absent version=3 before=1, mac deleted version=3",
		want:    result{status: "deleted", winner: "mac"},
	},
	{
		op:      events.OpDelete,
		owners:  "linux mac",
		answers: "linux deleted version=3, mac absent version=3 before=1",
		want:    result{status: "deleted", winner: "linux"},
	},
	{
		op:      events.OpDelete,
		owners:  "linux",
		answers: "mac not-stored",
		want:    result{undecided: true, err: events.ErrUnknown},
	},

	{
		op:      events.OpGet,
		owners:  "linux",
		answers: "linux found version=1",
		want:    result{status: "found", winner: "linux"},
	},
	{
		op:      events.OpGet,
		owners:  "linux",
		answers: "mac found version=2",
		want:    result{undecided: true, err: events.ErrOwnerOffline},
	},
	{
		op:      events.OpGet,
		owners:  "linux",
		answers: "mac found version=2, linux found version=1",
		want:    result{status: "found", winner: "linux"},
	},
	{
		op:      events.OpGet,
		owners:  "linux",
		answers: "linux not-stored",
		want:    result{status: "error", err: events.ErrRefused},
	},
	{
		op:      events.OpGet,
		owners:  "linux",
		answers: "linux absent",
		want:    result{status: "error", err: events.ErrNotFound},
	},
	{
		op:      events.OpGet,
		owners:  "linux",
		answers: "linux deleted version=2",
		want:    result{status: "error", winner: "linux", err: events.ErrNotFound},
	},
	{
		op:      events.OpGet,
		owners:  "linux",
		answers: "linux deleted version=2 also-ask=mac, mac found version=1",
		want:    result{status: "error", winner: "linux", err: events.ErrNotFound},
	},
	{
		op:      events.OpGet,
		owners:  "linux",
		answers: "linux deleted version=1 also-ask=mac, mac found version=2",
		want:    result{status: "found", winner: "mac"},
	},
	{
		op:      events.OpGet,
		owners:  "linux",
		answers: "linux found version=1 also-ask=mac",
		want:    result{undecided: true, err: events.ErrOwnerOffline},
	},
	{
		op:      events.OpGet,
		owners:  "linux",
		answers: "linux found version=1 also-ask=mac, mac not-stored",
		want:    result{status: "found", winner: "linux"},
	},
	{
		op:      events.OpGet,
		owners:  "linux",
		answers: "linux found version=1 also-ask=mac, mac found version=2",
		want:    result{status: "found", winner: "mac"},
	},
	{
		op:      events.OpGet,
		owners:  "linux",
		answers: "linux found version=1 also-ask=mac, mac deleted version=2",
		want:    result{status: "error", winner: "mac", err: events.ErrNotFound},
	},
	{
		op:      events.OpGet,
		owners:  "linux",
		answers: "linux found version=1 also-ask=mac, mac corrupt",
		want:    result{status: "error", winner: "mac", err: events.ErrCorrupt},
	},
	{
		op:      events.OpGet,
		owners:  "linux",
		answers: "linux absent also-ask=mac",
		want:    result{undecided: true, err: events.ErrOwnerOffline},
	},
	{
		op:      events.OpGet,
		owners:  "linux",
		answers: "linux absent also-ask=mac, mac not-stored",
		want:    result{status: "error", err: events.ErrNotFound},
	},
	{
		op:      events.OpGet,
		owners:  "linux",
		answers: "linux absent also-ask=mac, mac found version=1",
		want:    result{status: "found", winner: "mac"},
	},
	{
		op:      events.OpGet,
		owners:  "linux",
		answers: "linux absent also-ask=mac+android, mac found version=1",
		want:    result{undecided: true, err: events.ErrOwnerOffline},
	},
	{
		op:      events.OpGet,
		owners:  "linux",
		answers: "linux absent also-ask=mac+android, mac found version=1, android found version=2",
		want:    result{status: "found", winner: "android"},
	},
	{
		op:      events.OpGet,
		owners:  "linux",
		answers: "linux corrupt",
		want:    result{status: "error", winner: "linux", err: events.ErrCorrupt},
	},
	{
		op:      events.OpGet,
		owners:  "linux mac",
		answers: "linux found version=1",
		want:    result{undecided: true},
	},
	{
		op:      events.OpGet,
		owners:  "linux mac",
		answers: "linux found version=1, mac found version=2",
		want:    result{status: "found", winner: "mac"},
	},
	{
		op:      events.OpGet,
		owners:  "linux mac",
		answers: "linux found version=1, mac deleted version=2",
		want:    result{status: "error", winner: "mac", err: events.ErrNotFound},
	},
	{
		op:      events.OpGet,
		owners:  "linux mac",
		answers: "linux found version=1, mac absent",
		want:    result{status: "found", winner: "linux"},
	},
	{
		op:      events.OpGet,
		owners:  "linux mac",
		answers: "linux absent",
		want:    result{undecided: true, err: events.ErrOwnerOffline},
	},
	{
		op:      events.OpGet,
		owners:  "linux mac",
		answers: "linux absent, mac absent",
		want:    result{status: "error", err: events.ErrNotFound},
	},
	// A put reports the version that a get would return.
	{
		op:      events.OpPut,
		owners:  "linux mac",
		answers: "linux stored version=1, mac stored version=2",
		want:    result{status: "stored", winner: "mac"},
	},
	// What a delete has replaced decides its result, and not the version of its tombstone.
	{
		op:      events.OpDelete,
		owners:  "linux mac",
		answers: "linux deleted version=2 before=1, mac absent version=3",
		want:    result{status: "deleted", winner: "linux"},
	},
	{
		op:      events.OpDelete,
		owners:  "linux mac android",
		answers: "linux absent version=3, mac absent version=3 before=2, android deleted version=3 before=1",
		want:    result{status: "absent", winner: "mac"},
	},
	// An older tombstone hides nothing.
	{
		op:      events.OpGet,
		owners:  "linux mac",
		answers: "linux found version=2, mac deleted version=1",
		want:    result{status: "found", winner: "linux"},
	},
	// A value that has expired on one node has expired.
	{
		op:      events.OpGet,
		owners:  "linux mac",
		answers: "linux found version=1, mac deleted version=1",
		want:    result{status: "error", winner: "mac", err: events.ErrNotFound},
	},
	{
		op:      events.OpGet,
		owners:  "linux mac",
		answers: "linux deleted version=1, mac found version=1",
		want:    result{status: "error", winner: "linux", err: events.ErrNotFound},
	},
	// Only another owner's value makes up for an owner that does not answer.
	{
		op:      events.OpGet,
		owners:  "linux mac",
		answers: "linux deleted version=1",
		want:    result{undecided: true, err: events.ErrOwnerOffline},
	},
	{
		op:      events.OpGet,
		owners:  "linux mac",
		answers: "linux absent also-ask=android, android found version=1",
		want:    result{undecided: true, err: events.ErrOwnerOffline},
	},
	// The newest intent blocks a get, even if another intent is obsolete.
	{
		op:      events.OpGet,
		owners:  "linux",
		answers: "linux found version=2 also-ask=mac+pi, mac busy intent version=1, pi busy intent version=3",
		want:    result{status: "error", winner: "pi", err: events.ErrBusy},
	},
}

// An answer based on another cluster map does not count as an owner's answer, and a conflict between maps never results
// in "not found".
func TestTally_AnotherMap(t *testing.T) {
	for _, tt := range []struct {
		op      events.Op
		answers string
		want    error
	}{
		{events.OpGet, "linux absent map=mine", events.ErrNotFound},
		{events.OpGet, "linux absent", events.ErrNotFound}, // the answer names no map
		{events.OpGet, "linux absent map=older", events.ErrStaleMap},
		{events.OpGet, "linux absent map=other", events.ErrStaleMap},
		{events.OpGet, "linux absent map=newer", events.ErrStaleMap},
		{events.OpGet, "linux deleted version=2 map=older", events.ErrStaleMap},
		{events.OpGet, "linux found version=2 map=older", events.ErrStaleMap},
		{events.OpGet, "linux not-stored map=other", events.ErrStaleMap},
		{events.OpGet, "linux absent also-ask=mac map=mine, mac not-stored map=mine", events.ErrNotFound},
		{events.OpGet, "linux absent also-ask=mac map=mine, mac not-stored map=older", events.ErrStaleMap},
		{events.OpGet, "linux absent also-ask=mac map=mine, mac stale-map map=older", events.ErrStaleMap},
		{events.OpGet, "linux absent map=mine, mac stale-map map=newer", events.ErrStaleMap},
		{events.OpGet, "mac stale-map map=newer, linux absent map=mine", events.ErrStaleMap},
		{events.OpGet, "linux absent map=mine, mac not-stored map=newer", events.ErrStaleMap},
		{events.OpGet, "linux found version=1 map=mine, mac stale-map map=newer", events.ErrStaleMap},
		{events.OpGet, "linux found version=1 map=mine, mac stale-map map=older", nil},
		{events.OpGet, "linux corrupt map=mine, mac stale-map map=newer", events.ErrStaleMap},
		{events.OpPut, "linux stored map=mine", nil},
		{events.OpPut, "linux stored map=older", events.ErrStaleMap},
		{events.OpPut, "linux stored map=mine, mac stale-map map=newer", nil},
		{events.OpPut, "linux stored map=mine, mac stale-map map=older", nil},
		{events.OpPut, "linux superseded version=2 map=older", events.ErrStaleMap},
		{events.OpDelete, "linux absent map=other", events.ErrStaleMap},
		{events.OpUpdate, "linux unchanged map=older", events.ErrStaleMap},
	} {
		tally := quorum.New(quorum.Question{Op: tt.op, Nodes: nodes, Owners: nodes[:1], Map: mapIDs["mine"]})
		for _, a := range answers(tt.answers) {
			tally.Add(a)
		}

		if o := tally.Outcome(); !errors.Is(o.Err, tt.want) || !tally.Certain() {
			t.Errorf("%s: %s: %v, want %v", tt.op, tt.answers, o.Err, tt.want)
		}
	}
}

// The outcome is unknown: the owner may have executed the update before it adopted the newer map.
func TestTally_UnresponsiveOwnerAndNewerMap(t *testing.T) {
	tally := quorum.New(quorum.Question{Op: events.OpUpdate, Nodes: nodes, Owners: nodes[:1], Map: events.MapID{Epoch: 1}})
	tally.Add(events.Answer{Node: "mac", Status: events.StatusStaleMap, Map: events.MapID{Epoch: 2}})
	if o := tally.Outcome(); !errors.Is(o.Err, events.ErrUnknown) || tally.Certain() {
		t.Errorf("%v, want %v", o.Err, events.ErrUnknown)
	}
}

// The same holds for an earlier owner that has left the map: under another map, it cannot vouch for an absent key.
func TestTally_RemovedNodeUsesAnotherMap(t *testing.T) {
	for name, want := range map[string]error{"mine": events.ErrNotFound, "older": events.ErrOwnerOffline} {
		tally := quorum.New(quorum.Question{Op: events.OpGet, Nodes: nodes, Owners: nodes[:1], Map: mapIDs["mine"]})
		for _, a := range answers("linux absent also-ask=pi map=mine, pi not-stored map=" + name) {
			tally.Add(a)
		}
		if err := tally.Outcome().Err; !errors.Is(err, want) {
			t.Errorf("map %s: %v, want %v", name, err, want)
		}
	}
}

func TestTally_AllWaitsForEveryNode(t *testing.T) {
	tally := quorum.New(quorum.Question{Op: events.OpPut, Nodes: nodes, Owners: nodes[:1], All: true})
	for i, a := range answers("linux stored, mac not-stored, android not-stored") {
		if tally.Decided() {
			t.Fatalf("decided after %d answers", i)
		}
		tally.Add(a)
	}
	if !tally.Decided() || len(tally.Silent()) != 0 {
		t.Error("not decided though every node has answered")
	}
}

func TestTally_IgnoresUnknownNodesAndDuplicates(t *testing.T) {
	tally := quorum.New(quorum.Question{Op: events.OpPut, Nodes: nodes, Owners: nodes[:1]})
	for _, a := range answers("toaster stored, mac not-stored, mac stored, linux stored, linux superseded") {
		tally.Add(a)
	}

	o := tally.Outcome()
	if o.Err != nil || o.Winner.Node != "linux" {
		t.Errorf("got %+v, want linux to win", o)
	}
	if o.Answers[1].Status != events.StatusNotStored || o.Answers[2].Status != events.StatusSilent {
		t.Errorf("got %+v, want only the first answer of each member to count", o)
	}
}

// Once a tally is decided, no later answer changes its outcome. Answers and their order are random.
func TestTally_DecidedIsFinal(t *testing.T) {
	fromAnyNode := []string{"not-stored", "found version=1", "found version=2", "deleted version=1", "deleted version=2"}
	fromOwner := []string{
		"stored", "superseded version=2", "absent", "absent also-ask=mac", "absent also-ask=mac+android",
		"found version=1 also-ask=mac", "deleted version=1 also-ask=android", "corrupt", "stale-map", "busy", "error",
	}
	statuses := slices.Concat(fromAnyNode, fromOwner)

	seed := rand.Uint64()
	random := rand.New(rand.NewPCG(seed, 0))
	for range 20_000 {
		op := []events.Op{events.OpPut, events.OpGet, events.OpDelete}[random.IntN(3)]
		tally := quorum.New(quorum.Question{Op: op, Nodes: nodes, Owners: nodes[:1]})
		decided := ""
		for _, i := range random.Perm(len(nodes)) {
			status := statuses[random.IntN(len(statuses))]
			if isOwner := i == 0; !isOwner && slices.Contains(fromOwner, status) {
				status = "not-stored"
			}
			tally.Add(answers(nodes[i] + " " + status)[0])

			o := tally.Outcome()
			now := fmt.Sprint(o.Status, o.Winner.Node, o.Err)
			if decided != "" && now != decided {
				t.Fatalf("seed %d: decided as %s, then %s", seed, decided, now)
			}
			if tally.Decided() {
				decided = now
			}
		}
	}
}

// Repeating a put or a delete does no harm, but a repeated update may count twice.
func TestUnansweredWrite_Advice(t *testing.T) {
	for op, advice := range map[events.Op]string{
		events.OpPut:    ": repeat it",
		events.OpDelete: ": repeat it",
		events.OpUpdate: ": read the key before you repeat it",
	} {
		err := quorum.UnansweredWrite("mac", op)
		if !errors.Is(err, events.ErrUnknown) || !strings.HasSuffix(err.Error(), advice) {
			t.Errorf("%s: got %q, want an unknown outcome that ends with %q", op, err, advice)
		}
	}
}

func TestRefusal_NamesANodeOnce(t *testing.T) {
	inner := quorum.Refusal(events.Answer{Node: "a", Code: events.ErrBusy, Error: "busy: wait"})
	for node, want := range map[string]string{"a": "busy: a reports: wait", "b": "busy: b reports: a reports: wait"} {
		if got := quorum.Refusal(events.Answer{Node: node, Code: events.ErrBusy, Error: inner.Error()}); got.Error() != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}
