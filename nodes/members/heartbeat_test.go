package members_test

import (
	"strings"
	"testing"
	"time"

	"dht/events"
	"dht/nodes/members"
)

// saying is something that a table hears, so long after its start.
type saying struct {
	ms  int
	say func(t *members.Table, now time.Time)
}

func after(ms int) time.Time { return noon.Add(time.Duration(ms) * time.Millisecond) }

var (
	first  = version(noon.Add(-2 * time.Hour))
	second = version(noon.Add(-time.Hour))
)

func beats(ms int, name string, run events.Version) saying {
	return saying{ms, func(t *members.Table, now time.Time) {
		t.Beat(events.Beat{Node: name, Run: run, Map: t.View().Map.ID()}, events.PathNATS, now)
	}}
}

// answers is what only the node itself can say.
func answers(t *testing.T, ms int, name string, run events.Version) saying {
	said := info(t, name, cluster(1), true)
	said.ID = run
	return saying{ms, func(t *members.Table, now time.Time) { t.Hear(said, events.PathTCP, now) }}
}

func goes(ms int, name string, run events.Version) saying {
	return saying{ms, func(t *members.Table, now time.Time) {
		t.Beat(events.Beat{Node: name, Run: run, Map: t.View().Map.ID(), Going: true}, events.PathNATS, now)
	}}
}

// refuses is that nobody listened for mac, as it was seen so long after its start.
func refuses(seen, ms int) saying {
	return saying{ms, func(t *members.Table, now time.Time) { t.Gone("mac", after(seen), now) }}
}

// TestTable_Down says who is down after beats, answers and refusals, see package presence.
// The node itself, linux, hears its own beat, too.
func TestTable_Down(t *testing.T) {
	const self, mac, android = "linux", "mac", "android"
	met := answers(t, 0, mac, first)
	for name, tt := range map[string]struct {
		heard []saying
		at    int
		want  string
	}{
		"it hears itself alone": {[]saying{beats(9000, self, first), beats(11_000, self, first)}, 12_000,
			"mac android"},
		"one was heard":          {[]saying{beats(0, self, first), beats(2500, mac, first)}, 5499, "android"},
		"one answered elsewhere": {[]saying{beats(0, self, first), answers(t, 2500, mac, first)}, 5499, "android"},
		"who is not of the map":  {[]saying{beats(0, mac, first), beats(2000, "pi", first)}, 2999, ""},
		"nobody listens there":   {[]saying{beats(0, mac, first), refuses(100, 101)}, 101, "mac"},
		"it goes":                {[]saying{met, goes(100, mac, first)}, 100, "mac"},
		"a run made up goes": {[]saying{met, goes(100, mac, first), beats(1000, mac, second),
			goes(1100, mac, second)}, 1100, ""},
		"its next run goes": {[]saying{met, goes(100, mac, first), answers(t, 1000, mac, second),
			goes(1100, mac, second)}, 1100, "mac"},
	} {
		table := members.New(members.Self{Name: self, Run: first, Started: noon}, law(t, cluster(1)), nil)
		for _, h := range tt.heard {
			h.say(table, after(h.ms))
		}
		now := after(tt.at)
		if got := strings.Join(table.Down(now), " "); got != tt.want {
			t.Errorf("%s: down are %q, want %q", name, got, tt.want)
		}
		for _, node := range []string{self, mac, android, "pi"} {
			if up := table.Up(node, now); up == strings.Contains(tt.want, node) {
				t.Errorf("%s: %s is up: %v", name, node, up)
			}
		}
	}
}

// TestTable_Beat asks a node itself what is new.
func TestTable_Beat(t *testing.T) {
	table := members.New(members.Self{Name: "linux", Run: first, Started: noon}, law(t, cluster(2)), nil)
	mac := info(t, "mac", cluster(2), false)
	table.Hear(mac, events.PathNATS, noon)
	known := events.Beat{Node: "mac", Run: mac.ID, Map: mac.Map}
	for name, tt := range map[string]struct {
		change func(*events.Beat)
		ask    bool
	}{
		"nothing new":        {func(*events.Beat) {}, false},
		"another run":        {func(b *events.Beat) { b.Run = first }, true},
		"another map":        {func(b *events.Beat) { b.Map.Epoch++ }, true},
		"it is clean":        {func(b *events.Beat) { b.Clean = true }, true},
		"it goes":            {func(b *events.Beat) { b.Going, b.Clean = true, true }, false},
		"not of the map":     {func(b *events.Beat) { b.Node = "pi" }, false},
		"this node's name":   {func(b *events.Beat) { b.Node = "linux" }, true},
		"this node's itself": {func(b *events.Beat) { b.Node, b.Run = "linux", first }, false},
	} {
		b := known
		tt.change(&b)
		if ask := table.Beat(b, events.PathNATS, noon); ask != tt.ask {
			t.Errorf("%s: ask is %v", name, ask)
		}
	}
	if unclean := table.View().Unclean; len(unclean) != 2 {
		t.Errorf("a beat alone makes a node clean: %v are not", unclean)
	}
}

// TestTable_Locate keeps the last word of each node of the map.
func TestTable_Locate(t *testing.T) {
	table := table(t, cluster(1))
	for _, name := range []string{"mac", "pi"} {
		for _, addr := range []string{"10.0.0.1:7401", "10.0.0.1:7501"} {
			table.Locate(events.Info{Node: name, Addresses: events.Addresses{TCP: addr}})
		}
	}
	if got := table.Addresses("mac").TCP; got != "10.0.0.1:7501" {
		t.Errorf("mac is at %q", got)
	}
	if got := table.Addresses("pi"); got != (events.Addresses{}) {
		t.Errorf("pi, which is not of the map, is at %+v", got)
	}
}

// TestTable_ManyAskers: in a large cluster, too, each run that asks is new once.
func TestTable_ManyAskers(t *testing.T) {
	table, clock := table(t, cluster(1)), events.NewClock(func() time.Time { return noon })
	runs := make([]events.Version, 1000)
	for i := range runs {
		runs[i] = clock.Next()
		table.NoteAsker(runs[i], noon)
	}
	for i, run := range runs {
		if table.NoteAsker(run, noon.Add(members.Backoff(100))) {
			t.Fatalf("node %d of %d is new when it asks again", i, len(runs))
		}
	}
}
