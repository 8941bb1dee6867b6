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

// observation is something that the tracker learns, ms milliseconds after the start.
type observation struct {
	ms    int
	apply func(p *presence.Nodes, now time.Time)
}

func listen(ms int) observation { return observation{ms, (*presence.Nodes).Listen} }

func heartbeat(ms int, name string, run events.Version) observation {
	return observation{ms, func(p *presence.Nodes, now time.Time) { p.Heard(name, run, 0, now) }}
}

func goodbye(ms int, name string, run events.Version) observation {
	return observation{ms, func(p *presence.Nodes, now time.Time) { p.Going(name, run, now) }}
}

// listenUntil reports that the tracker listens continuously until ms.
func listenUntil(ms int) observation {
	return observation{ms, func(p *presence.Nodes, _ time.Time) {
		for at := 0; at <= ms; at += 1000 {
			p.Listen(after(at))
		}
	}}
}

func slowHeartbeat(ms int, name string, r events.BeatInterval) observation {
	return observation{ms, func(p *presence.Nodes, now time.Time) { p.Heard(name, first, r, now) }}
}

// noAnswer reports that mac did not answer a request sent at the given time.
func noAnswer(sent, ms int) observation {
	return observation{ms, func(p *presence.Nodes, now time.Time) { p.Unanswered("mac", after(sent), now) }}
}

// refused reports that mac refused a connection at the given time.
func refused(seen, ms int) observation {
	return observation{ms, func(p *presence.Nodes, now time.Time) { p.Gone("mac", after(seen), now) }}
}

// A refused connection is remembered only briefly: the node may be back, and a new attempt fails fast if it is not.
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
		t.Error("Refuses(android) = true before any attempt to connect")
	}
}

// TestNodes_Down checks which nodes count as down after a sequence of observations.
func TestNodes_Down(t *testing.T) {
	const mac, android = "mac", "android"
	macUp := heartbeat(0, mac, first)
	for name, tt := range map[string]struct {
		history []observation
		at      int
		want    string
	}{
		"never listened":                      {nil, 60_000, ""},
		"listening for less than 3 s":         {[]observation{listen(9000)}, 11_999, ""},
		"listening for 3 s":                   {[]observation{listen(9000), listen(11_000)}, 12_000, "mac android"},
		"the observer was paused":             {[]observation{listen(0), listen(2000)}, 5000, ""},
		"the observer was paused and resumed": {[]observation{macUp, listen(9000)}, 11_999, ""},

		"heartbeat from one node":        {[]observation{listen(0), heartbeat(2500, mac, first)}, 5499, "android"},
		"no heartbeat for 3 s":           {[]observation{macUp, heartbeat(2000, android, first)}, 3000, "mac"},
		"heartbeat from an unknown node": {[]observation{listen(0), heartbeat(2000, "pi", first)}, 3000, "mac android"},

		"long interval": {[]observation{slowHeartbeat(0, mac, events.LeafInterval), listenUntil(29_000)}, 29_999,
			"android"},
		"long interval, no heartbeat for 30 s": {[]observation{slowHeartbeat(0, mac, events.LeafInterval),
			listenUntil(29_000)}, 30_000,
			"mac android"},
		"the interval is capped": {[]observation{slowHeartbeat(0, mac, math.MaxInt), listenUntil(29_000)}, 30_000,
			"mac android"},
		"back to the short interval": {[]observation{slowHeartbeat(0, mac, events.LeafInterval),
			heartbeat(1000, mac, first),
			listen(3000)}, 4000, "mac android"},

		"no answer": {[]observation{macUp, noAnswer(100, 2100)}, 2100, "mac"},
		"no answer, then a heartbeat": {[]observation{macUp, noAnswer(100, 2100), heartbeat(2200, mac, first)}, 2200,
			""},
		"heartbeat during the request": {[]observation{macUp, heartbeat(1000, mac, first), noAnswer(100, 2100)}, 2100,
			""},
		"no answer for the second time": {[]observation{macUp, noAnswer(100, 2100), heartbeat(2200, mac, first),
			noAnswer(2300, 2500)}, 2500,
			"mac"},

		"goodbye": {[]observation{macUp, goodbye(100, mac, first)}, 100, "mac"},
		"goodbye, then a late heartbeat": {[]observation{macUp, goodbye(100, mac, first), heartbeat(150, mac, first)},
			150, "mac"},
		"goodbye, then a restart": {[]observation{macUp, goodbye(100, mac, first),
			heartbeat(150, mac, second)}, 150, ""},
		"goodbye from another run":      {[]observation{macUp, goodbye(100, mac, second)}, 100, ""},
		"goodbye without any heartbeat": {[]observation{listen(0), goodbye(100, mac, second)}, 100, "mac"},
		"goodbye, but heartbeats continue": {[]observation{macUp, goodbye(100, mac, first),
			heartbeat(1000, mac, first)}, 1000, ""},
		"a disproved goodbye is repeated": {[]observation{macUp, goodbye(100, mac, first), heartbeat(1000, mac, first),
			goodbye(1100, mac, first)}, 1100, ""},
		"goodbye from the next run": {[]observation{macUp, goodbye(100, mac, first), heartbeat(1000, mac, second),
			goodbye(1100, mac, second)}, 1100, "mac"},

		"refused":                       {[]observation{macUp, refused(100, 101)}, 101, "mac"},
		"refused without any heartbeat": {[]observation{refused(100, 101)}, 101, "mac"},
		"refused before the heartbeat":  {[]observation{heartbeat(100, mac, first), refused(99, 101)}, 101, ""},
		"refused, but heartbeats continue": {[]observation{macUp, refused(1, 2), heartbeat(1000, mac, first),
			refused(1100, 1101)}, 1101, ""},
	} {
		nodes := presence.New(noon, presence.UpFor(0))
		nodes.SetNames([]string{mac, android})
		for _, w := range tt.history {
			w.apply(nodes, after(w.ms))
		}
		now := after(tt.at)
		if got := strings.Join(nodes.Down(now), " "); got != tt.want {
			t.Errorf("%s: Down() = %q, want %q", name, got, tt.want)
		}
		for _, node := range []string{mac, android, "pi"} {
			if up := nodes.Up(node, now); up == strings.Contains(tt.want, node) {
				t.Errorf("%s: Up(%s) = %v, want the opposite", name, node, up)
			}
		}
	}
}

// SetNames keeps the state of known nodes, and gives new nodes a grace period.
func TestNodes_SetNames(t *testing.T) {
	nodes := presence.New(noon, presence.UpFor(0))
	nodes.SetNames([]string{"mac"})
	nodes.Heard("mac", first, 0, noon)
	nodes.Going("mac", first, noon)
	nodes.SetNames([]string{"android", "mac"})
	if got := strings.Join(nodes.Down(after(2999)), " "); got != "mac" {
		t.Errorf("Down() = %q, want mac, which has shut down", got)
	}
	nodes.SetNames([]string{"android"})
	if !nodes.Up("mac", after(1)) {
		t.Error("an unknown node counts as down, want up")
	}
}

// Up and Down are called for every request.
func TestNodes_QueriesDoNotAllocate(t *testing.T) {
	nodes := presence.New(noon, presence.UpFor(0))
	nodes.SetNames([]string{"mac"})
	nodes.Heard("mac", first, 0, noon)
	if n := testing.AllocsPerRun(100, func() { nodes.Up("mac", noon); nodes.Down(noon) }); n != 0 {
		t.Errorf("got %v allocations with all nodes up, want 0", n)
	}
}

// Without heartbeats, an idle node stays up. An unreachable node is down until it responds again.
func TestNodes_WithoutHeartbeats(t *testing.T) {
	nodes := presence.New(noon, presence.Ever)
	nodes.SetNames([]string{"linux", "mac"})
	nodes.Heard("linux", events.Version{}, 0, noon)
	later := noon.Add(time.Hour)
	nodes.Heard("linux", events.Version{}, 0, later)
	if down := nodes.Down(later); len(down) > 0 {
		t.Errorf("Down() = %v after an idle hour, want none", down)
	}
	for range 2 { // it may go down more than once
		nodes.Gone("mac", later, later)
		if nodes.Up("mac", later) {
			t.Error("mac is up after Gone, want down")
		}
		later = later.Add(time.Hour)
		if nodes.Heard("mac", events.Version{}, 0, later); !nodes.Up("mac", later.Add(time.Hour)) {
			t.Error("mac is down after it responded, want up")
		}
		later = later.Add(time.Hour)
	}
}
