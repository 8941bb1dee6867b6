package replica_test

import (
	"errors"
	"testing"
	"time"

	"dht/events"
	"dht/nodes/placement"
	"dht/nodes/replica"
	"dht/nodes/store/storetest"
)

// leadingStore writes its watermark ahead, as the journal does.
type leadingStore struct{ *storetest.Memory }

func (s leadingStore) AdvanceExpiryWatermark(t time.Time, done func(error)) {
	if t.After(s.ExpiryWatermark()) {
		t = t.Add(replica.WatermarkLead)
	}
	s.Memory.AdvanceExpiryWatermark(t, done)
}

// start is like restart, but does not start the node's expiry clock.
func (b *fixture) start(name string, c events.Cluster) {
	b.t.Helper()
	m, err := placement.New(c)
	if err != nil {
		b.t.Fatal(err)
	}
	now := func() time.Time { return b.now }
	b.Node, err = replica.New(replica.Options{Map: m, Name: name, Store: leadingStore{b.store},
		Clock: events.NewClock(now), Calendar: events.NewCalendar(now)})
	if err != nil {
		b.t.Fatal(err)
	}
}

func (b *fixture) receiveInfo(other *fixture) {
	b.t.Helper()
	if err := b.HandlePeerInfo(other.Info(), events.PathNATS); err != nil {
		b.t.Fatal(err)
	}
}

func (b *fixture) putFor(k string, ttl time.Duration) {
	b.t.Helper()
	b.want(b.one(events.OpPut, events.Request{Key: []byte(k), Value: []byte("v"), TTL: ttl.Milliseconds()}),
		events.StatusStored, "")
}

func TestExpiry_QuickRestart(t *testing.T) {
	b := newFixture(t, "linux", cluster(1, 1))
	for range 5 {
		b.start("linux", cluster(1, 1))
		if wait := b.StartExpiryClock(); wait != 0 || !b.ExpiryNow().Equal(b.now) {
			t.Fatalf("a restart waits for %v, with its expiry clock %v ahead", wait, b.ExpiryNow().Sub(b.now))
		}
	}
	b.putFor("l1", 400*time.Millisecond)
	b.putFor("l2", 900*time.Millisecond)
	b.putFor("l3", 1500*time.Millisecond)
	b.putFor("l4", 0) // it never expires
	b.now = b.now.Add(500 * time.Millisecond)
	b.want(b.one(events.OpGet, key("l1")), events.StatusDeleted, "")

	b.now = b.now.Add(-time.Hour) // the node cannot rely on the wall clock
	b.start("linux", cluster(1, 1))
	wait := b.StartExpiryClock()
	if wait != 900*time.Millisecond {
		t.Errorf("StartExpiryClock() = %v, want the time until the last expiry below the watermark", wait)
	}
	b.now = b.now.Add(wait)
	b.want(b.one(events.OpGet, key("l1")), events.StatusDeleted, "")
	b.want(b.one(events.OpGet, key("l3")), events.StatusFound, "")
}

// A paused virtual machine has no clock that shows the pause.
func TestExpiry_AfterAPause(t *testing.T) {
	c := cluster(1, 1)
	vm, mac, android := newFixture(t, "linux", c), newFixture(t, "mac", c), newFixture(t, "android", c)
	vm.receiveInfo(mac)
	vm.receiveInfo(android)
	vm.Heartbeat()
	vm.putFor("l1", 30*time.Second)

	mac.now, android.now = mac.now.Add(40*time.Second), android.now.Add(40*time.Second)
	vm.HandleHeartbeat(mac.Heartbeat(), events.PathNATS)
	if !vm.ExpiryNow().Equal(vm.now) {
		t.Errorf("one node of three has moved the expiry clock by %v", vm.ExpiryNow().Sub(vm.now))
	}
	vm.putFor("l2", 30*time.Second)
	vm.HandleHeartbeat(android.Heartbeat(), events.PathNATS)
	vm.want(vm.one(events.OpGet, key("l1")), events.StatusDeleted, "")
	if got, want := vm.one(events.OpGet, key("l2")).Expires, mac.now.Add(30*time.Second).UnixMilli(); got != want {
		t.Errorf("a TTL given after the pause is off by %d ms", got-want)
	}
}

func TestExpiry_AheadOfOtherNodes(t *testing.T) {
	c := cluster(1, 1)
	linux, mac, android := newFixture(t, "linux", c), newFixture(t, "mac", c), newFixture(t, "android", c)
	want := func(when string, ahead time.Duration) {
		t.Helper()
		linux.receiveInfo(mac)
		linux.receiveInfo(android)
		if linux.Heartbeat(); linux.Calendar.Ahead().Round(time.Second) != ahead {
			t.Errorf("%s: ahead by %v, want %v", when, linux.Calendar.Ahead(), ahead)
		}
	}
	linux.now = linux.now.Add(time.Hour)
	want("alone", time.Hour)
	mac.now = linux.now
	want("while one node is behind", time.Hour)
	android.now = linux.now
	want("when all agree", 0)

	android.now = android.now.Add(-time.Hour)
	android.start("android", c)
	android.StartExpiryClock()
	want("when one starts behind, and is about to catch up", 0)

	linux.now = linux.now.Add(time.Minute)
	want("after the others were paused", time.Minute)
}

// With several copies, one wrong wall clock must not expire the values of the whole cluster.
func TestExpiry_StartsAlone(t *testing.T) {
	c := cluster(1, 3)
	b, mac := newFixture(t, "linux", c), newFixture(t, "mac", c)
	if err := b.FinishRefill(events.Version{}); err != nil {
		t.Fatal(err)
	}
	b.want(b.one(events.OpAccept, events.Request{Key: []byte("k"), Value: []byte("v"), Version: b.Clock.Next(),
		Expires: b.now.Add(time.Minute).UnixMilli()}), events.StatusStored, "")
	b.now = b.now.Add(2 * time.Hour)
	b.start("linux", c)
	b.StartExpiryClock()
	b.want(b.one(events.OpGet, key("k")), events.StatusError, events.ErrOwnerOffline)
	b.want(b.one(events.OpGet, events.Request{Key: []byte("k"), Level: events.LevelOne}), events.StatusDeleted, "")
	if err := b.Admit(events.OpPut, &events.Request{Key: []byte("k"), TTL: 1000}); !errors.Is(err, events.ErrOwnerOffline) {
		t.Errorf("a put with a TTL: got %v, want ErrOwnerOffline", err)
	}
	if err := b.Admit(events.OpPut, &events.Request{Key: []byte("k")}); err != nil {
		t.Errorf("a put without a TTL: %v", err)
	}
	b.receiveInfo(mac)
	b.want(b.one(events.OpGet, key("k")), events.StatusFound, "")
}

// A value that was reported as expired must not return after a restart, whichever request of a message has met it.
func TestExpiry_IsSavedForEveryKeyOfAMessage(t *testing.T) {
	for name, tt := range map[string]struct {
		op     events.Op
		update events.Update
	}{
		"a delete": {events.OpDelete, ""},
		"a touch":  {events.OpUpdate, events.UpdateTouch},
		"a read":   {events.OpUpdate, events.UpdateRead},
	} {
		b := newFixture(t, "linux", cluster(1, 1))
		b.putFor("l1", time.Minute)
		b.putFor("l2", time.Second)
		expires := b.now.Add(time.Minute)
		b.now = b.now.Add(2 * time.Second)
		b.want(b.one(events.OpGet, key("l2")), events.StatusDeleted, "")

		b.now = b.now.Add(time.Minute)
		b.do(tt.op, events.Request{Key: []byte("l1"), Update: tt.update},
			events.Request{Key: []byte("l2"), Update: tt.update})
		if saved := b.store.ExpiryWatermark(); saved.Before(expires) {
			t.Errorf("%s: the store knows that %v has passed, but not %v", name, saved, expires)
		}
	}
}
