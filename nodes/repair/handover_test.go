package repair_test

import (
	"context"
	"fmt"
	"slices"
	"testing"
	"time"

	"dht/events"
	"dht/nodes/nodetest"
	"dht/nodes/placement"
	"dht/nodes/repair"
)

// TestRepair_SaysWhatIsLeft: all that belongs elsewhere is left in the beginning, then ever less.
func TestRepair_SaysWhatIsLeft(t *testing.T) {
	t.Parallel()
	j := openJournals(t, nodetest.Three(1, 1))
	const moves = 1000
	puts := make([]events.Request, moves)
	for i := range puts {
		puts[i] = events.Request{Key: fmt.Appendf(nil, "%c%d", "ab"[i%2], i)}
	}
	for some := range slices.Chunk(puts, events.MaxEntries) {
		if _, err := j.ask("android", "android", events.OpPut, some); err != nil {
			t.Fatal(err)
		}
	}
	changed := nodetest.Three(2, 1)
	changed.Nodes[0].Rule, changed.Nodes[1].Rule = `prefix "a"`, `prefix "b"`
	j.change(changed)
	android := j.nodes["android"]
	var left []int
	r := repair.New(repair.Options{Node: android,
		Ask: func(_ context.Context, to string, op events.Op, reqs []events.Request) ([]events.Answer, error) {
			left = append(left, android.Info().Repair.Left)
			return j.ask("android", to, op, reqs)
		},
		Failed: func(err error) { t.Error(err) },
		Wait:   func(context.Context, time.Duration) error { return nil }})
	r.Round(t.Context())
	if len(left) == 0 || left[0] != moves || !slices.IsSortedFunc(left, func(a, b int) int { return b - a }) {
		t.Errorf("of %d records these are left, one moment after the other: %v", moves, left)
	}
	if said := android.Info().Repair; said.Left != 0 || said.Done != moves || android.MisplacedRecords() != 0 {
		t.Errorf("in the end it says %+v, and %d belong elsewhere", said, android.MisplacedRecords())
	}
}

// TestRepair_EveryMatch: where each rule acts alone, a node that claims a key since the last change of the
// map gets it from those that claimed it before. Until then these are not clean: they are asked as well.
func TestRepair_EveryMatch(t *testing.T) {
	law := nodetest.Three(1, events.EveryMatch)
	law.Nodes[0].Rule, law.Nodes[1].Rule = `prefix "a"`, `prefix "b"`
	j := openJournals(t, law)
	put, err := j.ask("linux", "linux", events.OpPut, []events.Request{{Key: []byte("a1")}})
	if err != nil {
		t.Fatal(err)
	}
	law = nodetest.Three(2, events.EveryMatch)
	law.Nodes[0].Rule, law.Nodes[1].Rule = `prefix "a"`, `prefix "a1"`
	j.change(law)
	if j.nodes["linux"].Clean() {
		t.Error("linux is clean, and mac has nothing")
	}
	for _, name := range j.law.Names(nil) {
		if j.repair(name, 0).Round(t.Context()); !j.nodes[name].Clean() {
			t.Errorf("%s is not clean", name)
		}
	}
	for _, name := range []string{"linux", "mac"} {
		if a := j.get(name, "a1"); a.Version != put[0].Version {
			t.Errorf("%s has %+v", name, a)
		}
	}
}

// An owner that has purged the tombstone of a key rejects its expired value, which must be dropped all the same.
func TestRepair_DropsAnExpiredValueThatIsRejected(t *testing.T) {
	t.Parallel()
	j := openJournals(t, nodetest.Three(1, 2))
	swapped := nodetest.Three(2, 2)
	swapped.Nodes[0].Rule, swapped.Nodes[2].Rule = swapped.Nodes[2].Rule, swapped.Nodes[0].Rule
	after, err := placement.New(swapped)
	if err != nil {
		t.Fatal(err)
	}
	key, from, to := moved(t, j.law, after)
	j.vote(from, events.OpAccept, events.Request{Key: []byte(key), Value: []byte("v"),
		Version: events.NewClock(time.Now).Next(), Expires: time.Now().Add(-time.Hour).UnixMilli()})
	j.change(swapped)
	j.vote(to, events.OpPrepare, events.Request{Key: []byte(key), Version: events.LastAt(time.Now().Add(time.Second))})
	for range 3 {
		j.repair(from, 0).Round(t.Context())
	}
	if n := j.nodes[from].MisplacedRecords(); n != 0 {
		t.Errorf("%s has %d misplaced records", from, n)
	}
}
