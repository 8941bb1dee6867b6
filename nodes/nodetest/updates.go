package nodetest

import (
	"slices"
	"time"

	"dht/events"
)

// These are cases of [Test] for conditional updates, and for records that a change of the map has left on a node that
// no longer owns them. See [Three] for the owners of the keys.

// update sends an update to one node, and requires the given status and code.
func (p *probe) update(node string, r events.Request, status events.Status, code events.Code) events.Answer {
	p.Helper()
	return p.one(node, events.OpUpdate, r, status, code)
}

// updates checks each kind of update on one key: set, touch, add, append and delete.
func updates(p *probe) {
	key := []byte("l1")
	set := events.Request{Key: key, Value: []byte("7"), Update: events.UpdateSet, If: events.IfAbsent, Old: true}
	if a := p.update("linux", set, events.StatusStored, ""); !a.Before.IsZero() {
		p.Errorf("set of an absent key: got %+v, want no previous version", a)
	}
	if a := p.update("linux", set, events.StatusUnchanged, ""); string(a.Value) != "7" || a.Before.IsZero() {
		p.Errorf("second set: got %+v, want the current value 7 and its version", a)
	}

	at := p.cluster.Now().Add(time.Minute).UnixMilli()
	p.update("linux", events.Request{Key: key, Update: events.UpdateTouch, Expires: at}, events.StatusStored, "")
	if a := p.update("linux", events.Request{Key: key, Value: []byte("35"), Update: events.UpdateAdd},
		events.StatusStored, ""); string(a.Value) != "42" || a.Expires != at {
		p.Errorf("add: got %+v, want 42 with the same expiry time", a)
	}

	if a := p.update("linux", events.Request{Key: key, Value: []byte("!"), Update: events.UpdateAppend},
		events.StatusStored, ""); a.Bytes != 3 {
		p.Errorf("append: got %+v, want a length of 3", a)
	}
	p.update("linux", events.Request{Key: key, Value: []byte("1"), Update: events.UpdateAdd}, events.StatusError,
		events.ErrNotNumber)
	p.get("l1", "42!")

	p.update("linux", events.Request{Key: key, Update: events.UpdateDelete}, events.StatusDeleted, "")
	p.update("linux", events.Request{Key: key, Update: events.UpdateDelete}, events.StatusAbsent, "")
	p.update("linux", events.Request{Key: key, Update: "nonsense"}, events.StatusError, events.ErrBadRequest)
}

// rename checks that two keys with the same owners change atomically.
func rename(p *probe) {
	at := p.cluster.Now().Add(time.Minute).UnixMilli()
	p.want(events.OpPut, events.Request{Key: []byte("l1"), Value: []byte("v"), Expires: at}, events.StatusStored, "")
	p.put("l2", "old")
	to := func(from, other string, status events.Status, code events.Code) events.Answer {
		r := events.Request{Key: []byte(from), Other: []byte(other), Update: events.UpdateRename}
		return p.update("linux", r, status, code)
	}

	moved := to("l1", "l2", events.StatusStored, "")
	p.want(events.OpGet, request("l1"), "", events.ErrNotFound)
	p.get("l2", "v")
	a := p.one("linux", events.OpGet, p.coordinated("l2"), events.StatusFound, "")
	if a.Expires != at || a.Version != moved.Version {
		p.Errorf("the target is %+v, want the same expiry time and the version of %+v", a, moved)
	}

	to("l1", "l3", events.StatusAbsent, "")
	to("l2", "l2", events.StatusStored, "")
	// With one copy, l2 and m2 have different owners, so the rename cannot be atomic.
	if p.cluster.Map.Copies() == 1 {
		to("l2", "m2", events.StatusError, events.ErrRefused)
	}
	to("l2", "", events.StatusError, events.ErrBadRequest)
	p.get("l2", "v")

	if a := p.update("linux", events.Request{Key: []byte("l2"), Other: []byte("l4"), Update: events.UpdateRename,
		If: events.IfVersion, Before: p.versionAt(0)}, events.StatusUnchanged, ""); a.Before != moved.Version {
		p.Errorf("failed rename: got %+v, want the current version", a)
	}
	p.want(events.OpGet, request("l4"), "", events.ErrNotFound)
}

// ifVersion checks that an IfVersion write succeeds only against that version.
func ifVersion(p *probe) {
	key := []byte("l3")
	p.put("l3", "one")
	seen := p.one("linux", events.OpGet, p.coordinated("l3"), events.StatusFound, "").Version
	set := events.Request{Key: key, Value: []byte("two"), Update: events.UpdateSet, If: events.IfVersion, Before: seen}
	now := p.update("linux", set, events.StatusStored, "").Version
	if a := p.update("linux", set, events.StatusUnchanged, ""); a.Before != now {
		p.Errorf("failed set: got %+v, want the current version %v", a, now)
	}

	gone := events.Request{Key: key, Update: events.UpdateDelete, If: events.IfVersion, Before: seen}
	p.update("linux", gone, events.StatusUnchanged, "")
	p.get("l3", "two")
	gone.Before = now
	p.update("linux", gone, events.StatusDeleted, "")
	p.update("linux", gone, events.StatusAbsent, "")

	set.Before = now
	if a := p.update("linux", set, events.StatusUnchanged, ""); !a.Before.IsZero() {
		p.Errorf("set of a deleted key: got %+v, want no previous version", a)
	}

	set.Before = events.Version{}
	p.update("linux", set, events.StatusError, events.ErrBadRequest)
	set.Before = now
	set.If = events.IfPresent
	p.update("linux", set, events.StatusError, events.ErrBadRequest)
}

// everyMatch checks a map with [events.EveryMatch], under which each node whose rule matches a key owns it
// independently. It replaces the cluster of the test by one in which linux and mac both own l1.
func everyMatch(p *probe) {
	p.path.Close()
	c := events.Cluster{Name: "three", Epoch: 1, Copies: events.EveryMatch, Nodes: []events.Member{
		{Name: "linux", Rule: `prefix "l"`}, {Name: "mac", Rule: `prefix "l1"`}, {Name: "android", Rule: "otherwise"}}}
	p.start(c)
	p.put("l1", "both")
	p.get("l1", "both")
	for _, node := range []string{"linux", "mac"} {
		p.one(node, events.OpGet, request("l1"), events.StatusFound, "")
	}
	p.one("android", events.OpGet, request("l1"), events.StatusNotStored, "")
	// Independent owners cannot update a key atomically, but a single owner can.
	add := events.Request{Key: []byte("l1"), Value: []byte("1"), Update: events.UpdateAdd}
	p.update("linux", add, events.StatusError, events.ErrRefused)
	add.Key = []byte("l2")
	p.update("linux", add, events.StatusStored, "")
	p.want(events.OpDelete, request("l1"), events.StatusDeleted, "")
	p.want(events.OpGet, request("l1"), "", events.ErrNotFound)
}

// misplaced checks that records stay readable on their previous owner after a change of the map, and that later writes
// and deletes supersede them.
func misplaced(p *probe) {
	p.put("l1", "old")
	p.put("l2", "gone")
	p.put("a1", "stays")
	p.change(Swapped(2))
	p.get("l1", "old")
	p.get("a1", "stays")
	if a := p.one("mac", events.OpGet, request("l1"), events.StatusAbsent, ""); !slices.Contains(a.AlsoAsk, "linux") {
		p.Errorf("the new owner does not name the old one: %+v", a)
	}
	p.one("linux", events.OpGet, request("l1"), events.StatusFound, "")
	p.put("l1", "new")
	p.get("l1", "new")
	p.want(events.OpDelete, request("l2"), events.StatusDeleted, "")
	p.want(events.OpGet, request("l2"), "", events.ErrNotFound)
	p.want(events.OpGet, request("l3"), "", events.ErrNotFound)
}

// misplacedUpdate checks that a new owner executes no update until the previous owner's record has been fetched.
func misplacedUpdate(p *probe) {
	p.put("l1", "41")
	p.change(Swapped(2))
	add := events.Request{Key: []byte("l1"), Value: []byte("1"), Update: events.UpdateAdd}
	if a := p.update("mac", add, events.StatusAbsent, ""); !slices.Contains(a.AlsoAsk, "linux") {
		p.Fatalf("got %+v, want the previous owner in AlsoAsk", a)
	}

	held := p.one("linux", events.OpGet, request("l1"), events.StatusFound, "")
	install := events.Request{Key: held.Key, Value: held.Value, Version: held.Version, Update: events.UpdateInstall}
	install.Key = []byte("l1")
	p.cluster.Advance(time.Hour) // the record's age does not matter
	if a := p.update("mac", install, events.StatusStored, ""); a.Version != held.Version {
		p.Errorf("install: got %+v, want the original version", a)
	}
	p.update("mac", install, events.StatusUnchanged, "")

	// AlsoAsked tells the new owner that no other node knows anything newer, so it executes the update.
	add.AlsoAsked = true
	if a := p.update("mac", add, events.StatusStored, ""); string(a.Value) != "42" {
		p.Errorf("add: got %+v, want 42", a)
	}
	add.Key = []byte("l2")
	p.update("mac", add, events.StatusStored, "")

	// A tombstone can be installed too. It is sent as a record that has expired long ago.
	p.cluster.Advance(time.Second)
	gone := events.Request{Key: []byte("l1"), Version: p.versionAt(0), Update: events.UpdateInstall, Expires: 1}
	p.update("mac", gone, events.StatusStored, "")
	add.Key = []byte("l1")
	if a := p.update("mac", add, events.StatusStored, ""); string(a.Value) != "1" {
		p.Errorf("add after the tombstone: got %+v, want 1", a)
	}
}

// ownerOffline checks that requests fail for the keys of a stopped owner, and succeed for the keys of other nodes.
func ownerOffline(p *probe) {
	p.put("l1", "one")
	p.put("m1", "two")
	p.path.Stop("linux")
	p.want(events.OpGet, request("l1"), "", events.ErrOwnerOffline)
	p.want(events.OpPut, request("l1"), "", events.ErrUnknown)
	p.want(events.OpDelete, request("l1"), "", events.ErrUnknown)
	p.get("m1", "two")
	p.put("m1", "three")
}
