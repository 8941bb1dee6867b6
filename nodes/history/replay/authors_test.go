package replay_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"dht/events"
	"dht/events/intent"
	"dht/nodes/history"
	"dht/nodes/history/replay"
)

// command returns the author of a command that began at a time.
func command(kind string, began int64) events.Author {
	return events.NewCommand(kind, time.UnixMilli(at+began)).As("admin")
}

// by gives an author to the lines that are not older than the history.
func by(author events.Author, lines ...history.Line) []history.Line {
	for i := range lines {
		if lines[i].Earliest != 0 {
			lines[i].Author = author
		}
	}
	return lines
}

func expiring(lines []history.Line) []history.Line {
	for i, l := range lines {
		if !l.Deleted {
			lines[i] = withTTL(l, 3_600_000)
		}
	}
	return lines
}

func listMistakes(t *testing.T, o replay.RecentOptions, lines ...[]history.Line) replay.Recent {
	t.Helper()
	list, err := journals{"a": slices.Concat(lines...)}.cluster(1).Recent(o)
	if err != nil {
		t.Fatal(err)
	}
	return list
}

func TestRecent_GroupsByAuthor(t *testing.T) {
	load := command("dht load", 0)
	var batches, singles, sensor []history.Line
	for i := range 20 {
		batch := numbered(fmt.Sprint("n/", i, "-"), 10)
		batches = append(batches, by(events.NewConnection(), overwrite(0, "", batch...)...)...)
		singles = append(singles, by(events.NewConnection(), overwrite(0, "", fmt.Sprint("n/", i))...)...)
		sensor = append(sensor, by(command("dht put", 0), putAt("sensor", "v", int64(i)*30_000))...)
	}
	var views, logouts []history.Line
	for i := range int64(20) {
		key := fmt.Sprintf("s:%d:token", i)
		logouts = append(logouts, expiring([]history.Line{putAt(key, "v", i*1000), putAt(key, "", i*1000+500)})...)
	}
	for i := range int64(80) {
		views = append(views, putAt(fmt.Sprint("redis-db1/views:", i%8), "v", i*200))
	}

	type lines = []history.Line
	for name, tc := range map[string]struct {
		lines []lines
		want  string
	}{
		"a command with pauses, any names and TTLs": {[]lines{
			by(load, overwrite(0, "v", "a/1")...),
			by(load.As(""), putAt("b", "v", 400_000)),
			by(load, expiring(overwrite(9000, "", "c:1"))...),
		}, "3 "},
		"a command beside a connection": {[]lines{
			by(load, overwrite(0, "v", "u:1", "u:3", "u:5")...),
			by("c:1", overwrite(0, "v", "u:2", "u:4")...),
		}, "3 u:, 2 u:"},
		"two connections": {[]lines{
			by("c:1", overwrite(0, "v", "u:1", "u:3", "u:5")...),
			by("c:2", overwrite(100, "v", "u:2", "u:4")...),
		}, "2 u:, 3 u:"},
		"two logins": {[]lines{
			by("@ada", overwrite(0, "v", "u:1", "u:3")...),
			by("@bob", overwrite(100, "v", "u:2")...),
		}, "1 u:2, 2 u:"},
		"a connection for each key":   {[]lines{singles}, "20 n/"},
		"a connection for each batch": {[]lines{batches}, "200 n/"},
		"a script":                    {[]lines{sensor}, "1 sensor"},
		"a delete by pattern": {[]lines{
			by("c:1", overwrite(0, "", "s:a")...),
			by("c:1", expiring(overwrite(0, "", "s:b", "s:c"))...),
		}, "3 s:"},
		"many keys with a TTL":  {[]lines{expiring(overwrite(0, "", numbered("s:", 6)...))}, "6 s:"},
		"a few keys with a TTL": {[]lines{by("c:1", expiring(overwrite(0, "", numbered("s:", 5)...))...)}, ""},
		"logouts all the time":  {[]lines{logouts}, ""},
		"another database":      {[]lines{views, overwrite(8000, "v", "redis-db2/c/a", "redis-db2/c/b")}, "2 redis-db2/c/"},
		"the same database":     {[]lines{views, overwrite(8000, "v", "redis-db1/c/a", "redis-db1/c/b")}, "2 redis-db1/c/"},
	} {
		if got := describeMistakes(listMistakes(t, replay.RecentOptions{}, tc.lines...)); got != tc.want {
			t.Errorf("%s: got %q, want %q", name, got, tc.want)
		}
	}
}

// The printed undo of such a delete has --expiring, so its search sees more than the list did.
func TestRecent_IDIsTheSameWithExpiring(t *testing.T) {
	lines := by("c:1", expiring(slices.Concat(overwrite(0, "", numbered("s:", 6)...), overwrite(100, "v", "s:new")))...)
	id := listMistakes(t, replay.RecentOptions{}, lines).Mistakes[0].ID

	all := listMistakes(t, replay.RecentOptions{Expiring: true}, lines)
	if !slices.ContainsFunc(all.Bursts, func(b replay.Burst) bool { return b.OperationID == id }) {
		t.Errorf("no burst of %q has the ID of the delete", describeMistakes(all))
	}
}

func TestRecent_OccasionalWritesLeaveRoomForMistakes(t *testing.T) {
	var lines []history.Line
	for i, kind := range []string{"dht delete", "dht put", "dht put", "dht load", "FLUSHDB"} {
		lines = append(lines, by(command(kind, 0), overwrite(int64(i)*5000, "v", fmt.Sprint("mistake/", i))...)...)
	}
	lines = append(lines, by("c:1@wiki", overwrite(30_000, "", "mistake/a", "mistake/b")...)...)
	for i := range int64(30) { // first logins, too rare to be routine
		keys := numbered(fmt.Sprintf("folder%d/user%d/", i%15, i), 5)
		lines = append(lines, by(events.NewConnection().As("wiki"), overwrite((i+1)*400_000, "v", keys...)...)...)
	}

	if got := describeMistakes(listMistakes(t, replay.RecentOptions{}, lines)); strings.Count(got, "mistake/") != 6 {
		t.Errorf("got %q, want all six mistakes", got)
	}
}

// Each of many applications, and each person's undo, would otherwise get a row before an older mistake.
func TestRecent_HarmlessOperationsLeaveRoomForMistakes(t *testing.T) {
	lines := by(command("dht put", 0), overwrite(1000, "v", "mistake")...)
	for i := range int64(9) {
		login := fmt.Sprint("app", i)
		marked := (i + 1) * 400_000
		connection := events.NewConnection().As(login)
		lines = append(lines, by(connection, putAt(login+"/a", "v", marked), putAt(login+"/b", "v", marked))...)
		lines = append(lines, by(command(events.KindUndo, marked).As(login), overwrite(marked+9000, "v", login)...)...)
	}

	if got := describeMistakes(listMistakes(t, replay.RecentOptions{}, lines)); !strings.Contains(got, "mistake") {
		t.Errorf("got %q, and not the mistake", got)
	}
}

func TestSearchMistakes_FindsAllOfACommandThatPaused(t *testing.T) {
	load := command("dht load", 0)
	lines := by(load, putAt("first", "v", 1000))
	for i := range int64(2000) {
		lines = append(lines, putAt("visits", fmt.Sprint(i), 10_000+i*1000))
	}
	lines = append(lines, by(load, putAt("last", "v", 2_020_000))...)

	search, err := backward(lines).SearchMistakes(replay.RecentOptions{})
	if err != nil {
		t.Fatal(err)
	}
	for more := true; more; {
		_, more = search.Next()
		if op, found := search.Find(replay.CommandID(load)); found {
			if op.Count != 2 {
				t.Errorf("got the keys %q, want the first and the last", op.Keys)
			}
			return
		}
	}
	t.Error("the command was not found")
}

func TestStateAt_Undo(t *testing.T) {
	load := command("dht load", 0)
	old := put("k", "old", 1, -60_000)
	theirs := func(value string, ballot byte) history.Line { return by("c:1", put("k", value, ballot, 2000))[0] }
	own := func(value string, ballot byte) history.Line { return by(load, put("k", value, ballot, 2000))[0] }
	everywhere := func(lines ...history.Line) journals { return journals{"a": lines, "b": lines, "c": lines} }
	long := strings.Repeat("x", history.MaxInline+1)

	for name, tc := range map[string]struct {
		nodes journals
		want  string
	}{
		"one write":         {everywhere(old, own("v", 3)), "left 3; old"},
		"two writes":        {everywhere(old, own("v", 3), own("w", 4)), "left 4; old"},
		"a delete":          {everywhere(old, own("", 3)), "left 0; old"},
		"a write before":    {everywhere(old, theirs(long, 2), own("v", 3)), "left 3; " + long},
		"a creation before": {everywhere(theirs("new", 2), own("v", 3)), "left 3; new"},
		"a delete before":   {everywhere(old, theirs("", 2), own("v", 3)), "left 3; "},
		"a write between":   {everywhere(old, own("v", 2), theirs("new", 3), own("w", 4)), "left 4; new"},
		"a write after":     {everywhere(old, own("", 2), theirs("new", 3), theirs("", 4)), "left 0, overwritten; old"},
		"only others":       {everywhere(old, theirs("new", 2)), "old"},
		"a failed write before": {
			journals{"a": {old, theirs("new", 2), own("v", 3)}, "b": {old, own("v", 3)}, "c": {old}}, "left 3; old"},
	} {
		got := ""
		undo := &replay.Undo{Author: load, Until: time.UnixMilli(at + 3000)}
		undo.Found = func(_ []byte, version events.Version, overwritten bool) {
			got += fmt.Sprint("left ", version[0], map[bool]string{true: ", overwritten"}[overwritten], "; ")
		}
		for r, err := range tc.nodes.cluster(3).StateAt(at, replay.Selection{Undo: undo}) {
			if err != nil {
				t.Fatal(err)
			}
			got += string(r.Value)
		}
		if got != tc.want {
			t.Errorf("%s: got %q, want %q", name, got, tc.want)
		}
	}
}

// At one copy, a commit that another node has marked early advances the keys that were written before its lock.
func TestStateAt_UndoOfAnAdvancedKey(t *testing.T) {
	lockOf := func(key string, ballot byte, state intent.State, marked int64) history.Line {
		in := intent.Intent{Transaction: events.LastAt(time.UnixMilli(at)), Primary: []byte("p"), State: state}
		l := put(key, string(in.Encode()), ballot, marked)
		l.Expires = events.IntentExpires
		return l
	}
	own := by("c:1", put("k", "new", 2, 50), put("created", "new", 3, 50))
	c := journals{
		"a": {put("k", "old", 1, -60_000), own[0], own[1], lockOf("s", 4, intent.Pending, 50)},
		"b": {lockOf("p", 5, intent.Committed, 0)},
	}.cluster(1)
	if got := describeState(c); !strings.Contains(got, "k=new") {
		t.Fatalf("the state is %q, so the key is not advanced", got)
	}

	undo := &replay.Undo{Author: "c:1", Until: time.UnixMilli(at + 50), Found: func([]byte, events.Version, bool) {}}
	got := ""
	for r, err := range c.StateAt(at, replay.Selection{Keys: [][]byte{[]byte("created"), []byte("k")}, Undo: undo}) {
		got += fmt.Sprintf("%s=%s %v", r.Key, r.Value, err)
	}
	if want := "k=old <nil>"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}

// A node may thin its history during a scan, after it has sent lines of a key.
func TestStateAt_IgnoresLinesOfAKeyThatIsCutMeanwhile(t *testing.T) {
	old, due := put("k", "old", 1, -60_000), put("k", "new", 2, -3000)
	c := journals{"a": {old, due}, "b": {old}, "c": {old}}.cluster(3)
	query := c.Query
	c.Query = func(node string, q history.Query) (history.Page, error) {
		p, err := query(node, q)
		if node == "a" && len(p.Lines) == 0 && q.Cursor.Offset > 0 {
			p.Cuts = history.Cuts{{Name: []byte("k"), Scope: history.ScopeKey}}
		}
		return p, err
	}

	// The node counts as missing. If its lines counted too, it would confirm its own failed write.
	if got, want := describeState(c), "k=old"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}
