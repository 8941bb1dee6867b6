package replay_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"dht/events"
	"dht/nodes/history"
	"dht/nodes/history/replay"
)

// undoOf returns the author of an undo that went back to a time.
func undoOf(target events.Author, since int64) events.Author {
	return replay.Reverting(command(events.KindWebUndo, 0), target, time.UnixMilli(at+since))
}

func TestReverting(t *testing.T) {
	undo := command(events.KindWebUndo, 0)
	for _, target := range []events.Author{command("dht put", 0), "c:1", "@ada", events.Anonymous} {
		got := replay.Reverting(undo, target, time.Date(2500, 1, 1, 0, 0, 0, 0, time.UTC))
		same := replay.CommandID(got) == replay.CommandID(undo) && got.Began() == undo.Began() && got.Login() == "admin"
		if !got.Valid() || !same {
			t.Errorf("%s: got %q, want a valid author of the same command", target, got)
		}
	}

	other := command("fix-up", 0)
	if got := replay.Reverting(other, "c:1", time.Now()); got != other {
		t.Errorf("got %q for a command that is no undo", got)
	}
	if replay.CommandID(other) == replay.CommandID(command("fix-up", 0)) {
		t.Error("two commands with a separator in their kind have one ID")
	}
}

// reinstates reports whether the undo of a command in the first second would revert the key k.
func reinstates(t *testing.T, before, after replay.Cluster, author events.Author) (reinstated bool) {
	t.Helper()
	later, err := before.WritesSince(at+1000, replay.Selection{})
	if err != nil {
		t.Fatal(err)
	}

	undo := &replay.Undo{Author: author, Until: time.UnixMilli(at + 1000), Later: later}
	undo.Found = func([]byte, events.Version, bool) {}
	undo.Reinstated = func([]byte, events.Version) { reinstated = true }
	for range after.StateAt(at, replay.Selection{Undo: undo}) {
	}
	return reinstated
}

func TestUndo_ReportsTheExpiryOfTheAuthorsValue(t *testing.T) {
	first, second := command("dht load", 0), command("dht put", 0)
	own := withTTL(put("k", "own", 2, 500), 60_000)
	undone := slices.Concat(
		by(first, own),
		by(second, put("k", "other", 3, 10_000)),
		by(undoOf(second, 0), withTTL(put("k", "own", 4, 20_000), 60_000)),
	)

	for name, tc := range map[string]struct {
		writes []history.Line
		want   []int64
	}{
		"a value with a TTL":    {by(first, own), []int64{own.Expires}},
		"a reinstated value":    {undone, []int64{own.Expires}},
		"a value without a TTL": {by(first, put("k", "own", 2, 500)), nil},
		"a moved tombstone":     {by(first, with(own, func(l *history.Line) { l.Expires = 1 })), nil},
	} {
		c := journals{"a": slices.Insert(tc.writes, 0, put("k", "old", 1, -60_000))}.cluster(1)
		later, err := c.WritesSince(at+1000, replay.Selection{})
		if err != nil {
			t.Fatal(err)
		}

		var got []int64
		undo := &replay.Undo{Author: first, Until: time.UnixMilli(at + 1000), Later: later}
		undo.Found = func([]byte, events.Version, bool) {}
		undo.Reinstated = func([]byte, events.Version) {}
		for range c.StateAt(at, replay.Selection{Undo: undo}) { // Expires is optional
		}

		undo.Expires = func(_ []byte, expires int64) { got = append(got, expires) }
		for range c.StateAt(at, replay.Selection{Undo: undo}) {
		}
		if !slices.Equal(got, tc.want) {
			t.Errorf("%s: got the expiry times %v, want %v", name, got, tc.want)
		}
	}
}

func TestUndo_LooksPastUndoneWrites(t *testing.T) {
	first, second, third := command("dht load", 0), command("dht put", 0), command("dht edit", 0)
	ofSecond := undoOf(second, 0)

	// The first later write is marked at 10 s, and each other one 10 s after the last. All have the same value.
	type authors = []events.Author
	for name, tc := range map[string]struct {
		later authors
		want  bool
	}{
		"one step":               {authors{second, ofSecond}, true},
		"two steps":              {authors{second, third, undoOf(third, 0), ofSecond}, true},
		"one of two steps":       {authors{second, third, undoOf(third, 0)}, false},
		"one after the other":    {authors{second, ofSecond, third, undoOf(third, 0)}, true},
		"several writes":         {authors{second, second, ofSecond}, true},
		"a retry":                {authors{second, ofSecond, ofSecond}, true},
		"a write after the undo": {authors{second, ofSecond, "c:1"}, false},
		"its own undo":           {authors{undoOf(first, 0)}, false},
		"its undo was undone":    {authors{undoOf(first, 0), command(events.KindUndo, 0)}, true},
		"the undo was undone":    {authors{second, ofSecond, undoOf(ofSecond, 0)}, false},
		"a restore":              {authors{second, command("dht restore", 0)}, false},
		"an undo by 0.7.0":       {authors{second, command(events.KindUndo, 0)}, true},

		"a connection":              {authors{"c:1", "c:1", undoOf("c:1", 5000)}, true},
		"a connection, in part":     {authors{"c:1", "c:1", undoOf("c:1", 15_000)}, false},
		"a connection, in two":      {authors{"c:1", "c:1", undoOf("c:1", 15_000), undoOf("c:1", 5000)}, true},
		"one of two connections":    {authors{"c:1", "c:2", undoOf("c:2", 5000)}, false},
		"a pool":                    {authors{"c:1@ada", "c:2@ada", undoOf("@ada", 5000)}, true},
		"a pool after another user": {authors{"c:1@bob", "c:2@ada", undoOf("@ada", 5000)}, false},
		"no author":                 {authors{"", "", undoOf(events.Anonymous, 5000)}, true},
		"no author after an author": {authors{"c:1", "", undoOf(events.Anonymous, 5000)}, false},
	} {
		lines := by(first, overwrite(1000, "v", "k")...)
		for i, author := range tc.later {
			lines = append(lines, by(author, putAt("k", "v", int64(i+1)*10_000))...)
		}

		c := journals{"a": lines}.cluster(1)
		if got := reinstates(t, c, c, first); got != tc.want {
			t.Errorf("%s: reinstated is %t", name, got)
		}
		list := listMistakes(t, replay.RecentOptions{}, lines).Mistakes
		if op := list[len(list)-1]; op.Author != first || op.Superseded == tc.want {
			t.Errorf("%s: Superseded is %t for %s", name, op.Superseded, op.Author)
		}
	}
}

// The owners that fail between the two scans may have a write on purpose.
func TestUndo_DoesNotLookPastMissingOwners(t *testing.T) {
	first, second := command("dht delete", 0), command("dht put", 0)
	lines := slices.Concat(
		by(first, overwrite(1000, "", "k")...),
		by(second, putAt("k", "v", 10_000)),
		by(undoOf(second, 0), putAt("k", "", 20_000)),
	)

	all := journals{"a": lines, "b": lines, "c": lines}.cluster(3)
	if !reinstates(t, all, journals{"a": lines, "b": lines, "c": nil}.cluster(3), first) {
		t.Error("the key is not reinstated with two of three owners")
	}
	if reinstates(t, all, journals{"a": lines, "b": nil, "c": nil}.cluster(3), first) {
		t.Error("the key is reinstated with one of three owners")
	}
}

func TestRecent_TTLGivenByTheAuthor(t *testing.T) {
	set := by("c:1", putAt("a", "v", 1000), putAt("b", "v", 1000))
	expire := func(author events.Author, marked int64) []history.Line {
		return by(author, expiring([]history.Line{putAt("b", "v", marked)})...)
	}

	for want, lines := range map[string][]history.Line{
		"expiring true, ends at 2000":  expire("c:1", 2000),
		"expiring true, ends at 1000":  expire("c:1", 60_000),
		"expiring false, ends at 1000": expire("c:2", 2000),
	} {
		for _, all := range []bool{false, true} {
			list := listMistakes(t, replay.RecentOptions{Expiring: all}, set, lines).Mistakes
			op := list[len(list)-1]
			expiring := slices.ContainsFunc(op.Bursts, func(b replay.Burst) bool { return b.Expiring })
			if got := fmt.Sprintf("expiring %t, ends at %d", expiring, op.End-at); got != want {
				t.Errorf("with Expiring %t: got %q, want %q", all, got, want)
			}
		}
	}
}

// The versions of a SET and of the EXPIRE after it often have the same time.
func TestRecent_ExpireHasItsOwnID(t *testing.T) {
	expire := withTTL(putAt("k", "v", 1000), 3_600_000)
	set := with(putAt("k", "v", 1000), func(l *history.Line) { l.Version[len(l.Version)-1]-- })

	list := listMistakes(t, replay.RecentOptions{Expiring: true}, by("c:1", set, expire))
	if len(list.Mistakes) != 2 || list.Mistakes[0].ID == list.Mistakes[1].ID {
		t.Errorf("got %+v, want two operations with different IDs", list.Mistakes)
	}
}

// An ID that one build has printed must work with another, whichever version of Unicode their Go knows.
func TestRecent_IDIsStable(t *testing.T) {
	const want = "da1a60d9a7" // of release 0.12.0 with Go 1.26
	list := listMistakes(t, replay.RecentOptions{}, by("c:1", overwrite(0, "", "k/é", "k/\U0001fae9")...))
	if len(list.Mistakes) != 1 || list.Mistakes[0].ID != want {
		t.Errorf("got %+v, want one operation with the ID %s", list.Mistakes, want)
	}
}

// A given TTL must not change which bursts form an operation.
func TestRecent_ImportWithTTLsIsOneOperation(t *testing.T) {
	lines := append(overwrite(1000, "", "k/old"), putAt("k/new", "v", 1000), withTTL(putAt("k/new", "v", 1100), 9000))
	got := describeMistakes(listMistakes(t, replay.RecentOptions{}, by("c:1", lines...)))
	if strings.Contains(got, ",") {
		t.Errorf("got %q, want one operation", got)
	}
}
