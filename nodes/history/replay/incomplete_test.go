package replay_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"dht/events"
	"dht/nodes/history"
	"dht/nodes/history/replay"
)

// An operation is incomplete exactly if a node that the search lacks may have further keys of it.
func TestRecent_Incomplete(t *testing.T) {
	// layout returns a map that is in use from a time on. The operation is at 0.
	layout := func(from int64, copies events.Copies, phoneRule string) history.Layout {
		m := events.Cluster{Name: "test", Epoch: uint64(at + from), Copies: copies}
		m.Nodes = []events.Member{{Name: "box", Rule: "otherwise"}, {Name: "pi", Rule: "otherwise"}}
		if phoneRule != "" {
			m.Nodes = append(m.Nodes, events.Member{Name: "phone", Rule: phoneRule})
		}
		adopted := history.Interval{Earliest: at + from, Latest: at + from}
		return history.Layout{Interval: adopted, Maps: []events.Cluster{m}}
	}
	const early, confined = -60_000, `prefix "phone/" only`
	type layouts = []history.Layout
	always := func(copies events.Copies, rule string) layouts { return layouts{layout(early, copies, rule)} }

	for name, tc := range map[string]struct {
		layouts layouts
		prefix  string
		oneKey  bool
		since   int64 // if not 0, the phone answers, and its history begins then
		want    string
	}{
		"it may own keys":        {layouts: always(1, "otherwise"), want: "history of phone: phone is down"},
		"a command for one key":  {layouts: always(1, "otherwise"), oneKey: true},
		"it stores nothing":      {layouts: always(1, "nothing")},
		"a minority":             {layouts: always(3, "otherwise")},
		"another prefix":         {layouts: always(1, confined), prefix: "notes/"},
		"no prefix":              {layouts: always(1, confined), want: "phone is down"},
		"it had left":            {layouts: append(always(1, "otherwise"), layout(-30_000, 1, ""))},
		"it has joined since":    {layouts: append(always(1, ""), layout(30_000, 1, "otherwise"))},
		"it joined meanwhile":    {layouts: append(always(1, ""), layout(-500, 1, "otherwise")), want: "phone is down"},
		"it answers":             {layouts: always(1, "otherwise"), since: 1},
		"its history is trimmed": {layouts: always(1, "otherwise"), since: at + 10_000, want: "of phone begins at"},

		"it has left since": {layouts: append(always(1, "otherwise"), layout(30_000, 1, "")), want: "needs its data"},
		"more copies since": {layouts: append(always(1, "otherwise"), layout(30_000, 3, "otherwise")), want: "is down"},
	} {
		author := command("dht delete", -1000)
		if tc.oneKey {
			author = replay.ForOneKey(author)
		}
		c := journals{"box": by(author, deleteAll(0, "notes/a")...), "pi": {}, "phone": {}}.cluster(1)
		if now := tc.layouts[len(tc.layouts)-1].Maps[0]; len(now.Nodes) == 2 {
			c.Nodes = []string{"box", "pi"}
		}

		query := c.Query
		c.Query = func(node string, q history.Query) (history.Page, error) {
			page, err := query(node, q)
			page.Maps = tc.layouts
			if node == "phone" && tc.since == 0 {
				return history.Page{}, fmt.Errorf("%s is down", node)
			} else if node == "phone" {
				page.Since = tc.since
			}
			return page, err
		}

		list, err := c.Recent(replay.RecentOptions{Prefix: []byte(tc.prefix)})
		if err != nil || len(list.Mistakes) != 1 {
			t.Fatalf("%s: got %d operations and %v, want one", name, len(list.Mistakes), err)
		}
		for _, got := range []error{list.Mistakes[0].Incomplete, list.Bursts[0].Incomplete} {
			if (got == nil) != (tc.want == "") || !strings.Contains(fmt.Sprint(got), tc.want) {
				t.Errorf("%s: got %v, want %q", name, got, tc.want)
			}
		}
	}
}

// A node that fails before the search has read it back to an operation may have further keys of it.
func TestRecent_IncompleteAfterAFailure(t *testing.T) {
	c := backward(by(command("dht delete", -1000), append(deleteAll(0, "k"), put("later", "v", 1, 60_000))...))
	query := c.Query
	c.Query = func(node string, q history.Query) (history.Page, error) {
		if node != "a" && q.To != 0 {
			return history.Page{}, events.ErrCorrupt
		}
		return query(node, q)
	}

	list, err := c.Recent(replay.RecentOptions{})
	if err != nil || len(list.Mistakes) != 1 ||
		!strings.Contains(fmt.Sprint(list.Mistakes[0].Incomplete), "bb and ccc") {
		t.Errorf("got %+v and %v, want an operation that lacks bb and ccc", list.Mistakes, err)
	}
}

// A node returns after the author's writes were looked for. Its keys must not pass for somebody else's.
func TestStateAt_UndoRemembersAMissingNode(t *testing.T) {
	author := command("dht delete", 0)
	c := journals{"a": {}, "b": {put("k", "old", 1, -60_000), by(author, put("k", "", 2, 2000))[0]}}.cluster(1)
	query := c.Query
	c.Query = func(node string, q history.Query) (history.Page, error) {
		if node == "b" && !q.Intents { // only the scan of the state asks for those
			return history.Page{}, events.ErrOwnerOffline
		}
		return query(node, q)
	}

	undo := &replay.Undo{Author: author, Until: time.UnixMilli(at + 3000), Found: func([]byte, events.Version, bool) {}}
	var last error
	for _, last = range c.StateAt(at, replay.Selection{Undo: undo}) {
	}
	if last == nil {
		t.Error("the state has no error")
	}
}

// A delete keeps its author when it moves to a new owner, whichever of the two answers first.
func TestStateAt_UndoOfAMovedDelete(t *testing.T) {
	author := command("dht delete", 0)
	moved := put("k", "", 2, 3000)
	original := by(author, put("k", "", 2, 2000))[0]
	for _, lines := range [][]history.Line{{original, moved}, {moved, original}} {
		found := false
		undo := &replay.Undo{Author: author, Until: time.UnixMilli(at + 3000)}
		undo.Found = func([]byte, events.Version, bool) { found = true }
		for range (journals{"a": lines}).cluster(1).StateAt(at, replay.Selection{Undo: undo}) {
		}
		if !found {
			t.Errorf("the delete among %v has lost its author", lines)
		}
	}
}

// Only the tags of dht's own commands can have the mark for one key.
func TestRecent_IncompleteWhateverTheTag(t *testing.T) {
	for _, author := range []events.Author{
		"cron:cleanup-keys", "cron:cleanup-keysonly", "cron:20270104k8", "cron:k1234567",
	} {
		c := journals{"box": by(author, deleteAll(0, "notes/a")...), "phone": nil}.cluster(1)
		list, err := c.Recent(replay.RecentOptions{})
		if err != nil || len(list.Mistakes) != 1 || list.Mistakes[0].Incomplete == nil {
			t.Errorf("%s: got %+v and %v, want an incomplete operation", author, list.Mistakes, err)
		}
	}
}

// The node that has marked a delete first stops between the search and the undo. The delete must not pass for a later
// write then, nor a real one for part of the operation because repair has copied the delete much later.
func TestRecent_EndHoldsWithoutAMinority(t *testing.T) {
	author := command("dht delete", -1000)
	markedAt := func(ms int64) []history.Line { return by(author, deleteAll(ms, "k")...) }
	endOf := func(nodes journals) int64 {
		list, err := nodes.cluster(3).Recent(replay.RecentOptions{})
		if err != nil || len(list.Mistakes) != 1 {
			t.Fatalf("got %+v and %v, want one operation", list.Mistakes, err)
		}
		return list.Mistakes[0].End
	}

	nodes := journals{"a": markedAt(900), "b": markedAt(300), "c": markedAt(0)}
	end := endOf(nodes)
	nodes["c"] = nil
	writes, err := nodes.cluster(3).WritesSince(end, replay.Selection{})
	if err != nil {
		t.Fatal(err)
	}
	if isLater, err := writes.Has([]byte("k")); isLater || err != nil || end != at+300 {
		t.Errorf("the operation ends at %d; its delete is later: %t, %v", end-at, isLater, err)
	}

	// The delete that was marked first is the last to reach a majority.
	second := by(author, deleteAll(100, "l")...)
	nodes = journals{"a": append(markedAt(900), second...), "b": append(markedAt(0), second...), "c": nil}
	if end := endOf(nodes); end != at+900 {
		t.Errorf("with two keys, the operation ends at %d", end-at)
	}

	if end := endOf(journals{"a": markedAt(0), "b": markedAt(60_000), "c": nil}); end > at+5000 {
		t.Errorf("with a late copy, the operation ends at %d", end-at)
	}
}
