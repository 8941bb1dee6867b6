package presence_test

import (
	"math"
	"strings"
	"testing"
	"time"

	"dht/events"
	"dht/events/presence"
)

var (
	noon   = time.UnixMilli(1_790_000_000_000)
	clock  = events.NewClock(func() time.Time { return noon })
	first  = clock.Next()
	second = clock.Next()
)

func after(ms int) time.Time { return noon.Add(time.Duration(ms) * time.Millisecond) }

// word is something that is heard, so many milliseconds after the start.
type word struct {
	ms   int
	take func(p *presence.Nodes, now time.Time)
}

func listens(ms int) word { return word{ms, (*presence.Nodes).Listen} }

func hears(ms int, name string, run events.Version) word {
	return word{ms, func(p *presence.Nodes, now time.Time) { p.Heard(name, run, 0, now) }}
}

func goes(ms int, name string, run events.Version) word {
	return word{ms, func(p *presence.Nodes, now time.Time) { p.Going(name, run, now) }}
}

// goesOn is that it listens all the time until then.
func goesOn(ms int) word {
	return word{ms, func(p *presence.Nodes, _ time.Time) {
		for at := 0; at <= ms; at += 1000 {
			p.Listen(after(at))
		}
	}}
}

func hearsSeldom(ms int, name string, r events.BeatInterval) word {
	return word{ms, func(p *presence.Nodes, now time.Time) { p.Heard(name, first, r, now) }}
}

// misses is that mac has not answered what it was asked so long after the start.
func misses(asked, ms int) word {
	return word{ms, func(p *presence.Nodes, now time.Time) { p.Unanswered("mac", after(asked), now) }}
}

// refuses is that nobody listened for mac, as it was seen so long after the start.
func refuses(seen, ms int) word {
	return word{ms, func(p *presence.Nodes, now time.Time) { p.Gone("mac", after(seen), now) }}
}

// Who has just refused may be back, and refuses again at once if not.
func TestNodes_Refuses(t *testing.T) {
	nodes := presence.New(noon, presence.UpFor(0))
	nodes.SetNames([]string{"mac", "android"})
	nodes.Gone("mac", after(100), after(110))
	for ms, want := range map[int]bool{110: true, 1599: true, 1600: false} {
		if got := nodes.Refuses("mac", after(ms)); got != want {
			t.Errorf("%d ms: Refuses(mac) = %v, want %v", ms, got, want)
		}
	}
	if nodes.Refuses("android", after(110)) {
		t.Error("android refuses, though nobody has tried it")
	}
}

// TestNodes_Down says who is down after what was heard.
func TestNodes_Down(t *testing.T) {
	const mac, android = "mac", "android"
	met := hears(0, mac, first)
	for name, tt := range map[string]struct {
		heard []word
		at    int
		want  string
	}{
		"nobody was listening":              {nil, 60_000, ""},
		"it listens for less than 3 s":      {[]word{listens(9000)}, 11_999, ""},
		"it listens for 3 s":                {[]word{listens(9000), listens(11_000)}, 12_000, "mac android"},
		"it was stopped itself":             {[]word{listens(0), listens(2000)}, 5000, ""},
		"it was stopped, and listens again": {[]word{met, listens(9000)}, 11_999, ""},

		"one was heard":          {[]word{listens(0), hears(2500, mac, first)}, 5499, "android"},
		"silent for 3 s":         {[]word{met, hears(2000, android, first)}, 3000, "mac"},
		"somebody else is heard": {[]word{listens(0), hears(2000, "pi", first)}, 3000, "mac android"},

		"it beats seldom": {[]word{hearsSeldom(0, mac, events.LeafInterval), goesOn(29_000)}, 29_999, "android"},
		"it beats seldom, and is silent for 30 s": {[]word{hearsSeldom(0, mac, events.LeafInterval), goesOn(29_000)}, 30_000,
			"mac android"},
		"it says that it never beats": {[]word{hearsSeldom(0, mac, math.MaxInt), goesOn(29_000)}, 30_000, "mac android"},
		"it beats often again": {[]word{hearsSeldom(0, mac, events.LeafInterval), hears(1000, mac, first),
			listens(3000)}, 4000, "mac android"},

		"it does not answer":              {[]word{met, misses(100, 2100)}, 2100, "mac"},
		"it did not, and is heard again":  {[]word{met, misses(100, 2100), hears(2200, mac, first)}, 2200, ""},
		"it did not, and was heard since": {[]word{met, hears(1000, mac, first), misses(100, 2100)}, 2100, ""},
		"it does not answer once more": {[]word{met, misses(100, 2100), hears(2200, mac, first), misses(2300, 2500)}, 2500,
			"mac"},

		"it goes":                    {[]word{met, goes(100, mac, first)}, 100, "mac"},
		"it goes, and still answers": {[]word{met, goes(100, mac, first), hears(150, mac, first)}, 150, "mac"},
		"it goes, and is back":       {[]word{met, goes(100, mac, first), hears(150, mac, second)}, 150, ""},
		"another run of it goes":     {[]word{met, goes(100, mac, second)}, 100, ""},
		"one goes that nobody met":   {[]word{listens(0), goes(100, mac, second)}, 100, "mac"},
		"it does not go":             {[]word{met, goes(100, mac, first), hears(1000, mac, first)}, 1000, ""},
		"nor when that is said again": {[]word{met, goes(100, mac, first), hears(1000, mac, first),
			goes(1100, mac, first)}, 1100, ""},
		"its next run goes": {[]word{met, goes(100, mac, first), hears(1000, mac, second),
			goes(1100, mac, second)}, 1100, "mac"},

		"it refuses":                    {[]word{met, refuses(100, 101)}, 101, "mac"},
		"it refuses, and was never met": {[]word{refuses(100, 101)}, 101, "mac"},
		"it refused before it was met":  {[]word{hears(100, mac, first), refuses(99, 101)}, 101, ""},
		"it refuses, and is there": {[]word{met, refuses(1, 2), hears(1000, mac, first),
			refuses(1100, 1101)}, 1101, ""},
	} {
		nodes := presence.New(noon, presence.UpFor(0))
		nodes.SetNames([]string{mac, android})
		for _, w := range tt.heard {
			w.take(nodes, after(w.ms))
		}
		now := after(tt.at)
		if got := strings.Join(nodes.Down(now), " "); got != tt.want {
			t.Errorf("%s: down are %q, want %q", name, got, tt.want)
		}
		for _, node := range []string{mac, android, "pi"} {
			if up := nodes.Up(node, now); up == strings.Contains(tt.want, node) {
				t.Errorf("%s: %s is up: %v", name, node, up)
			}
		}
	}
}

// TestNodes_SetNames keeps what was heard, and gives who is new the time to be heard.
func TestNodes_SetNames(t *testing.T) {
	nodes := presence.New(noon, presence.UpFor(0))
	nodes.SetNames([]string{"mac"})
	nodes.Heard("mac", first, 0, noon)
	nodes.Going("mac", first, noon)
	nodes.SetNames([]string{"android", "mac"})
	if got := strings.Join(nodes.Down(after(2999)), " "); got != "mac" {
		t.Errorf("down are %q, want mac, which has gone", got)
	}
	nodes.SetNames([]string{"android"})
	if !nodes.Up("mac", after(1)) {
		t.Error("who is not known is down")
	}
}

// TestNodes_AskingCostsNothing: it is done for every request.
func TestNodes_AskingCostsNothing(t *testing.T) {
	nodes := presence.New(noon, presence.UpFor(0))
	nodes.SetNames([]string{"mac"})
	nodes.Heard("mac", first, 0, noon)
	if n := testing.AllocsPerRun(100, func() { nodes.Up("mac", noon); nodes.Down(noon) }); n != 0 {
		t.Errorf("with all up it allocates %v times", n)
	}
}

// Where there are no beats, a node that was not asked for long is not held for down; one that was not there is,
// until it is heard again.
func TestNodes_WithoutBeats(t *testing.T) {
	nodes := presence.New(noon, presence.Ever)
	nodes.SetNames([]string{"linux", "mac"})
	nodes.Heard("linux", events.Version{}, 0, noon)
	later := noon.Add(time.Hour)
	nodes.Heard("linux", events.Version{}, 0, later)
	if down := nodes.Down(later); len(down) > 0 {
		t.Errorf("after an hour %v are down", down)
	}
	for range 2 { // it may go down more than once
		nodes.Gone("mac", later, later)
		if nodes.Up("mac", later) {
			t.Error("mac is up, and was not there")
		}
		later = later.Add(time.Hour)
		if nodes.Heard("mac", events.Version{}, 0, later); !nodes.Up("mac", later.Add(time.Hour)) {
			t.Error("mac is down, and was heard since")
		}
		later = later.Add(time.Hour)
	}
}
