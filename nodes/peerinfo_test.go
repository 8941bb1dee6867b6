package nodes_test

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"dht/events"
	"dht/nodes/placement"
)

// grown is cluster with a node more, which takes keys from the last one.
func grown(epoch uint64) events.Cluster {
	c := cluster(epoch, 1)
	c.Nodes = []events.Member{c.Nodes[0], c.Nodes[1], {Name: "pi", Rule: `prefix "p"`}, c.Nodes[2]}
	return c
}

// TestNode_ANewerMapInForce: a node that was started with an older file follows it, be it
// the elder or not, and remembers that; what came by the older one is refused.
func TestNode_ANewerMapInForce(t *testing.T) {
	for _, epochs := range [][2]uint64{{1, 2}, {1, 9}, {3, 4}} {
		b := newBench(t, "android", cluster(epochs[0], 1))
		b.put("p1", "1", events.Version{})
		older := b.Map().ID()
		newer := newBench(t, "mac", grown(epochs[1]))
		if err := b.HandlePeerInfo(newer.Info(), events.PathNATS); err != nil || b.Map().ID() != newer.Map().ID() {
			t.Errorf("it holds map %s, %v", b.Map().ID(), err)
		}
		for op, r := range map[events.Op]events.Request{
			events.OpGet:    key("p1"),
			events.OpPut:    {Key: []byte("p1"), Value: []byte("2")},
			events.OpDelete: key("p1"),
			events.OpUpdate: {Key: []byte("p1"), Value: []byte("1"), Update: events.UpdateAdd},
		} {
			r.Map = older
			a := b.one(op, r)
			b.want(a, events.StatusStaleMap, events.ErrStaleMap)
			if !strings.Contains(a.Error, newer.Map().ID().String()) {
				t.Errorf("%s: %s does not name the newer map", op, a.Error)
			}
		}
		b.want(b.one(events.OpGet, key("p1")), events.StatusFound, "") // pi has yet to get it
		b.want(b.put("p2", "x", events.Version{}), events.StatusNotStored, "")
		if i := b.Info(); i.Clean {
			t.Error("it says at once that it is clean")
		}
		if err := b.CountMisplaced(func() error { return nil }); err != nil || b.Info().Misplaced != 1 {
			t.Errorf("misplaced are %d, %v", b.Info().Misplaced, err)
		}
		// One that has not heard yet changes nothing.
		b.HandlePeerInfo(newBench(t, "mac", cluster(epochs[0], 1)).Info(), events.PathNATS)
		b.want(b.one(events.OpGet, key("p1")), events.StatusFound, "")
		if got := strings.Join(b.notified, ", "); got != "put p1, map, map-mismatch" {
			t.Errorf("notified of %s", got)
		}
	}
}

// TestNode_NoPlaceInTheNewerMap: it stores nothing more, and gives what it has to whoever asks.
func TestNode_NoPlaceInTheNewerMap(t *testing.T) {
	b := newBench(t, "linux", cluster(1, 1))
	b.put("l1", "1", events.Version{})
	without := cluster(2, 1)
	without.Nodes = without.Nodes[1:]
	if err := b.HandlePeerInfo(newBench(t, "mac", without).Info(), events.PathNATS); err != nil {
		t.Error(err)
	}
	b.want(b.one(events.OpGet, key("l1")), events.StatusFound, "")
	b.want(b.one(events.OpGet, key("absent")), events.StatusNotStored, "")
	b.want(b.put("l1", "2", events.Version{}), events.StatusNotStored, "")
	if err := b.CountMisplaced(func() error { return nil }); err != nil {
		t.Fatal(err)
	}
	if i := b.Info(); i.Clean || i.Misplaced != 1 || i.Rule != "" || i.Map.Epoch != 2 {
		t.Errorf("it says of itself: %+v", i)
	}
}

// TestNode_CannotFollowTheNewerMap: it answers nothing by the older one any more.
func TestNode_CannotFollowTheNewerMap(t *testing.T) {
	b := newBench(t, "linux", cluster(1, 1))
	b.put("l1", "1", events.Version{})
	b.now = b.now.Add(time.Second) // it is the elder
	info := newBench(t, "mac", cluster(2, 1)).Info()
	info.Cluster.Nodes[2].Rule = `prefix "a"` // some keys are nobody's
	m, err := placement.Parse(info.Cluster)
	if err != nil {
		t.Fatal(err)
	}
	info.Map = m.ID()
	if err := b.HandlePeerInfo(info, events.PathNATS); err != nil {
		t.Errorf("the elder has to go: %v", err)
	}
	for _, k := range []string{"l1", "absent"} {
		b.want(b.one(events.OpGet, key(k)), events.StatusStaleMap, events.ErrStaleMap)
	}
	if keys := b.do(events.OpKeys, events.Request{}); len(keys) != 2 || string(keys[0].Key) != "l1" {
		t.Errorf("it lists %+v", keys)
	}
}

// TestNode_HearsThatAChangeIsOver: a node that was away at the end of a change does not wait for one
// that has left, and is gone.
func TestNode_HearsThatAChangeIsOver(t *testing.T) {
	b := newBench(t, "android", cluster(1, 1))
	without := cluster(2, 1)
	without.Nodes = without.Nodes[1:] // linux has left
	info := newBench(t, "mac", without).Info()
	info.Earlier = []events.Cluster{cluster(1, 1)}
	if err := b.HandlePeerInfo(info, events.PathNATS); err != nil {
		t.Fatal(err)
	}
	if got := b.Members().View().Unclean; !slices.Contains(got, "linux") {
		t.Fatalf("at first it waits for %v", got)
	}
	info.Earlier = []events.Cluster{}
	if err := b.HandlePeerInfo(info, events.PathNATS); err != nil {
		t.Fatal(err)
	}
	if v := b.Members().View(); !v.Over() {
		t.Errorf("it still waits for %v", v.Unclean)
	}
}

// TestNode_GivenUp: what a node holds that was given up must not come back; an empty one may.
func TestNode_GivenUp(t *testing.T) {
	newer := cluster(2, 1)
	newer.Nodes, newer.Lost = newer.Nodes[1:], map[string]uint64{"linux": 2}
	for _, empty := range []bool{true, false} {
		b := newBench(t, "linux", cluster(1, 1))
		if !empty {
			b.put("l1", "1", events.Version{})
		}
		if err := b.HandlePeerInfo(newBench(t, "mac", newer).Info(), events.PathNATS); err != nil {
			t.Error(err)
		}
		if follows := b.Map().Epoch() == 2; follows != empty {
			t.Errorf("empty %v: it follows %v", empty, follows)
		}
		if why := b.Info().Unready; strings.Contains(why, "start it with an empty data directory") == empty {
			t.Errorf("empty %v: it says %q", empty, why)
		}
	}
}

// TestNode_ANewerMapOfANodeNotKnown: anybody can make one up. The node serves on, and
// only does not say that a key is absent, for as long as it hears of that map.
func TestNode_ANewerMapOfANodeNotKnown(t *testing.T) {
	b := newBench(t, "android", cluster(1, 1))
	b.put("p1", "1", events.Version{})
	b.now = b.now.Add(time.Second)
	if err := b.HandlePeerInfo(newBench(t, "pi", grown(2)).Info(), events.PathNATS); err != nil {
		t.Error(err)
	}
	b.want(b.one(events.OpGet, key("p1")), events.StatusFound, "")
	b.want(b.put("p1", "2", events.Version{}), events.StatusStored, "")
	b.want(b.one(events.OpGet, key("p2")), events.StatusStaleMap, events.ErrStaleMap)
	b.want(b.one(events.OpDelete, key("p1")), events.StatusDeleted, "")
	b.want(b.one(events.OpGet, key("p1")), events.StatusStaleMap, events.ErrStaleMap)
	b.now = b.now.Add(2 * time.Minute)
	b.want(b.one(events.OpGet, key("p1")), events.StatusDeleted, "")
}

// TestNode_WhatIsNoNewerMap leaves it at work.
func TestNode_WhatIsNoNewerMap(t *testing.T) {
	foreign := grown(9)
	foreign.Name = "else"
	for name, c := range map[string]events.Cluster{
		"an older epoch":          grown(1),
		"another cluster":         foreign,
		"another map, same epoch": grown(2),
		"its own":                 cluster(2, 1),
	} {
		b := newBench(t, "android", cluster(2, 1))
		b.now = b.now.Add(time.Second)
		if err := b.HandlePeerInfo(newBench(t, "mac", c).Info(), events.PathNATS); err != nil {
			t.Errorf("%s: %v", name, err)
		}
		b.want(b.put("a1", "x", events.Version{}), events.StatusStored, "")
	}
	b := newBench(t, "android", cluster(2, 1))
	b.now = b.now.Add(time.Second)
	made := newBench(t, "mac", cluster(2, 1)).Info()
	made.Map.Epoch = 99 // its cluster does not say so
	if err := b.HandlePeerInfo(made, events.PathNATS); err != nil {
		t.Error(err)
	}
	b.want(b.put("a1", "x", events.Version{}), events.StatusStored, "")
}

// TestNode_Conflict only says what the matter is: it is to be confirmed before
// anybody goes.
func TestNode_Conflict(t *testing.T) {
	b := newBench(t, "linux", cluster(2, 1))
	foreign := cluster(2, 1)
	foreign.Name = "else"
	for name, tt := range map[string]struct {
		other *bench
		want  error
	}{
		"member":  {newBench(t, "mac", cluster(2, 1)), nil},
		"itself":  {b, nil},
		"older":   {newBench(t, "mac", cluster(1, 1)), nil},
		"newer":   {newBench(t, "mac", grown(3)), events.ErrStaleMap},
		"differs": {newBench(t, "mac", grown(2)), events.ErrStaleMap},
		"name":    {newBench(t, "linux", cluster(2, 1)), events.ErrNameTaken},
		"cluster": {newBench(t, "mac", foreign), events.ErrConfig},
	} {
		info := tt.other.Info()
		info.UptimeMS = 1 << 60
		if err := b.Members().Conflict(info); !errors.Is(err, tt.want) {
			t.Errorf("%s: %v, want %v", name, err, tt.want)
		}
	}
	b.want(b.put("l1", "x", events.Version{}), events.StatusStored, "")
}

// TestNode_BriefLeavesOutReasons for who asks for nothing else.
func TestNode_BriefLeavesOutReasons(t *testing.T) {
	b := newBench(t, "linux", cluster(1, 1))
	for _, op := range []events.Op{events.OpPut, events.OpGet, events.OpDelete} {
		r := key("m1")
		r.Brief = true
		a := b.one(op, r)
		b.want(a, events.StatusNotStored, "")
		if a.Reason != "" || a.Owners != nil {
			t.Errorf("%s: %+v", op, a)
		}
	}
}

// TestNode_ListingFitsTheRoom of whatever carries it, by its encoded size.
func TestNode_ListingFitsTheRoom(t *testing.T) {
	b := newBench(t, "linux", cluster(1, 1))
	const keys = 300
	for i := range keys {
		b.put(fmt.Sprintf("l%03d%s", i, strings.Repeat([]string{"\x01", "\xff", "x", "\""}[i%4], i)), "", events.Version{})
	}
	for _, room := range []int{4 << 10, 64 << 10, 1 << 20} {
		listed, r := 0, events.Request{Room: int32(room)}
		for more := true; more; {
			answers := b.do(events.OpKeys, r)
			if message := events.AppendAnswers(nil, answers...); len(message) > room {
				t.Fatalf("a page takes %d bytes of %d", len(message), room)
			}
			last := answers[len(answers)-1]
			if last.Code != "" || last.More && len(answers) == 1 {
				t.Fatalf("in %d bytes: %+v", room, last)
			}
			if more = last.More; more {
				r.After = answers[len(answers)-2].Key
			}
			listed += len(answers) - 1
		}
		if listed != keys {
			t.Errorf("in pages of %d bytes %d of %d keys are listed", room, listed, keys)
		}
	}
	answers := b.do(events.OpKeys, events.Request{Room: 200, After: []byte("l250")})
	if last := answers[len(answers)-1]; len(answers) != 1 || last.Code != events.ErrTooLarge {
		t.Errorf("in a page that holds no key: %+v", answers)
	}
}

// TestNode_AnOldValueThatDoesNotFit is refused before anything is done.
func TestNode_AnOldValueThatDoesNotFit(t *testing.T) {
	b := newBench(t, "linux", cluster(1, 1))
	b.put("l1", strings.Repeat("x", 70_000), events.Version{})
	for _, u := range []events.Update{events.UpdateSet, events.UpdateDelete, events.UpdateTouch, events.UpdateAppend} {
		r := events.Request{Key: []byte("l1"), Update: u, Old: true, Room: 64 << 10}
		b.want(b.one(events.OpUpdate, r), events.StatusError, events.ErrTooLarge)
	}
	if got := b.one(events.OpGet, key("l1")); len(got.Value) != 70_000 {
		t.Errorf("%d bytes are left", len(got.Value))
	}
	r := events.Request{Key: []byte("l1"), Update: events.UpdateDelete, Old: true, Room: 128 << 10}
	b.want(b.one(events.OpUpdate, r), events.StatusDeleted, "")
}
