package monitor

import (
	"testing"
	"time"

	"dht/client"
	"dht/events"
)

// Only the nodes that are not members any more are listed as leaving, and without the refusals of other users.
func TestPace_Leaving(t *testing.T) {
	change := client.Moving{
		Left: []client.Leaving{{Node: "member", Up: true}, {Node: "old", Up: true}},
		Infos: []events.Info{
			{Node: "member", Rule: "otherwise"},
			{Node: "old", Refusals: []events.RefusalCount{{User: "shop"}}},
		},
	}
	got, _ := Pace{}.Next(change, time.Now())
	if len(got.Leaving) != 1 || got.Leaving[0].Name != "old" || got.Leaving[0].Refusals != nil {
		t.Errorf("got %+v, want only old, without refusals", got.Leaving)
	}
}

func TestPace(t *testing.T) {
	left := []client.Leaving{{Node: "mac", Up: true}}
	moving := func(keys, total int) client.Moving {
		return client.Moving{Map: events.MapID{Epoch: 2}, Left: left, Keys: keys, Total: total, Bytes: int64(keys) * 100}
	}
	reported := func(keys int, info events.Info) client.Moving {
		change := moving(keys, 200)
		info.Node = "mac"
		change.Infos = []events.Info{info}
		return change
	}
	const waits = "Waiting for mac to finish checking and moving keys"
	type step struct {
		after  time.Duration
		report client.Moving
		want   string
		bar    string
	}
	for name, steps := range map[string][]step{
		"to completion": {
			{0, moving(0, 0), waits, ""},
			{time.Second, moving(12000, 14000), "12,000 of 14,000 keys are still to move, 1.2 MB", "░░░░"},
			{11 * time.Second, moving(9000, 14000), "9,000 of 14,000 keys are still to move, 900 kB, about 30s left", "█░░░"},
			{12 * time.Second, moving(1, 9000), "1 of 14,000 keys are still to move, 100 B, about 1s left", "███░"},
			{13 * time.Second, moving(0, 0), waits, "████"},
			{15 * time.Second, moving(0, 0), waits, "████"},
		},
		"the nodes have not counted yet": {
			{0, moving(0, 2404), waits, ""},
			{time.Second, moving(2404, 2404), "2,404 of 2,404 keys are still to move, 240 kB", "░░░░"},
		},
		"no key has been seen to move": {
			{0, moving(0, 100), waits, ""},
			{2 * time.Second, moving(0, 100), waits, ""},
		},
		"a disk is full": {
			{0, client.Moving{Left: []client.Leaving{{Node: "pi", Up: true, Full: true}}},
				"No keys can move to pi, whose disk is full: free some space", ""},
		},
		"a node is down": {
			{0, client.Moving{Left: append(left, client.Leaving{Node: "pi"}), Keys: 5, Total: 5, Bytes: 50},
				"waiting for pi, which is down, 5 of 5 keys are still to move, 50 B", "░░░░"},
			{time.Second, client.Moving{Left: []client.Leaving{{Node: "pi"}}}, "waiting for pi, which is down", ""},
		},
		"a node cannot hand over": {
			{0, reported(84, events.Info{}), "84 of 200 keys are still to move, 8.4 kB", "██░░"},
			{time.Minute, reported(0, events.Info{Damaged: true}),
				"waiting for mac, whose data is damaged (run dht doctor)", ""},
			{time.Hour, reported(0, events.Info{UnreadySubcode: events.SubcodeDataMissing}),
				"waiting for mac, whose data is missing (run dht doctor)", ""},
			{time.Hour, reported(0, events.Info{Health: events.HealthBadDisk}),
				"waiting for mac, which is faulty (run dht doctor)", ""},
		},
		"all have handed over": {
			{0, reported(0, events.Info{Clean: true}), "Waiting for the nodes to record the end of the change", ""},
		},
		"another change follows": {
			{0, moving(100, 100), "100 of 100 keys are still to move, 10 kB", "░░░░"},
			{time.Minute, client.Moving{Map: events.MapID{Epoch: 3}, Left: left, Keys: 10, Total: 20, Bytes: 10},
				"10 of 20 keys are still to move, 10 B", "██░░"},
		},
	} {
		var pace Pace
		begun := time.Now()
		for _, s := range steps {
			var got Progress
			got, pace = pace.Next(s.report, begun.Add(s.after))
			if got.Text != s.want || got.Bar(4) != s.bar {
				t.Errorf("%s: after %v got %q with the bar %q, want %q and %q",
					name, s.after, got.Text, got.Bar(4), s.want, s.bar)
			}
		}
	}
}
