package replay_test

import (
	"testing"

	"dht/events"
	"dht/nodes/history"
	"dht/nodes/history/replay"
)

func TestWritesSince(t *testing.T) {
	old := put("k", "old", 1, -9000)
	expired := with(old, func(l *history.Line) { l.Expires = at - 1 })
	expiring := with(old, func(l *history.Line) { l.Expires = at + 6000 })
	early, late := put("k", "", 2, 3000), put("k", "", 3, 9000)
	lastSecond := put("k", "", 2, 5500)
	authored := with(late, func(l *history.Line) { l.Author = "del:1" })
	beforeCrash := with(early, func(l *history.Line) { l.Latest = at + 60_000 })
	clockBehind := with(late, func(l *history.Line) { l.Offset = -6000 })

	for name, tc := range map[string]struct {
		lines []history.Line
		want  bool
	}{
		"untouched":      {[]history.Line{old}, false},
		"written since":  {[]history.Line{old, put("k", "old", 2, 3000)}, true},
		"copied since":   {[]history.Line{old, put("k", "old", 1, 3000)}, false},
		"deleted since":  {[]history.Line{old, put("k", "", 2, 3000)}, true},
		"deleted before": {[]history.Line{old, put("k", "", 2, -3000)}, false},
		"expired before": {[]history.Line{expired, put("k", "", 2, 3000)}, false},

		"expired since":                      {[]history.Line{expiring, late}, false},
		"deleted before its expiry":          {[]history.Line{expiring, early}, true},
		"deleted just before its expiry":     {[]history.Line{expiring, lastSecond}, true},
		"deleted, and stored again later":    {[]history.Line{expiring, early, late}, true},
		"deleted just before a crash":        {[]history.Line{expiring, beforeCrash}, true},
		"deleted by an author":               {[]history.Line{expiring, authored}, true},
		"deleted early, on the expiry clock": {[]history.Line{expiring, clockBehind}, true},
	} {
		writes, err := journals{"a": tc.lines}.cluster(1).WritesSince(at, replay.Selection{})
		if err != nil {
			t.Fatalf("%s: %v", name, err)
		}
		if got, err := writes.Has([]byte("k")); got != tc.want || err != nil {
			t.Errorf("%s: Has = %v, %v; want %v", name, got, err, tc.want)
		}
	}
}

// Two of three owners have been replaced by nodes with other names.
func TestWritesSince_OwnersGone(t *testing.T) {
	copies := []history.Line{put("k", "", 1, 9000), put("written", "new", 2, 9000)}
	c := journals{"a": {put("k", "", 1, -3000)}, "d": copies, "e": copies}.cluster(3, 3)
	query := c.Query
	c.Query = func(node string, q history.Query) (history.Page, error) {
		page, err := query(node, q)
		if len(page.Maps) > 0 {
			now, then := page.Maps[0].Maps[0], page.Maps[0].Maps[1]
			then.Nodes = []events.Member{then.Nodes[0], {Name: "b", Rule: "otherwise"}, {Name: "c", Rule: "otherwise"}}
			page.Maps = []history.Layout{
				{Maps: []events.Cluster{then}},
				{Maps: []events.Cluster{now}, Interval: copies[0].Interval},
			}
		}
		return page, err
	}

	for _, unconfirmed := range []bool{false, true} {
		writes, err := c.WritesSince(at, replay.Selection{Unconfirmed: unconfirmed})
		if err != nil {
			t.Fatal(err)
		}
		for key, want := range map[string]bool{"k": false, "written": unconfirmed} {
			if got, err := writes.Has([]byte(key)); got != want || (err == nil) != unconfirmed {
				t.Errorf("unconfirmed %v: Has(%s) = %v, %v", unconfirmed, key, got, err)
			}
		}
	}
}
