package replica_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"dht/events"
	"dht/nodes/placement"
	"dht/nodes/replica"
)

func update(kind events.Update, k, value string) events.Request {
	return events.Request{Update: kind, Key: []byte(k), Value: []byte(value)}
}

func (b *fixture) transact(updates ...events.Request) events.Answer {
	b.t.Helper()
	return b.one(events.OpUpdate, update(events.UpdateStep, "l1", string(events.AppendRequests(nil, updates...))))
}

// The new owner may have read the key already.
func TestWrite_IsNotDecidedUnderOldMap(t *testing.T) {
	b := newDiskFixture(t, cluster(1, 1))
	queued := b.sendStalled(events.OpPut, key("l1"))
	b.must(b.AdoptMap(b.parse(cluster(2, 1)), []*placement.Map{}))
	b.want(*queued, events.StatusStaleMap, events.ErrStaleMap)
}

// A damaged record is not an absent one.
func TestWrite_OverDamage(t *testing.T) {
	b := newDiskFixture(t, cluster(1, 1))
	b.put("l1", "7", events.Version{})
	b.disk.damaged = "l1"
	b.want(b.one(events.OpUpdate, update(events.UpdateAdd, "l1", "1")), events.ErrCorrupt.Status(), events.ErrCorrupt)
	b.want(b.one(events.OpUpdate, update(events.UpdateRead, "l1", "")), events.ErrCorrupt.Status(), events.ErrCorrupt)
	b.want(b.one(events.OpDelete, key("l1")), events.StatusDeleted, "")
	if !b.stored("l1").Deleted {
		t.Error("the delete has left no tombstone")
	}
}

// Where other nodes may hold the key too, the sender needs the deleted version to tell whose record was the newest.
func TestWrite_DeleteReportsVersion(t *testing.T) {
	for _, c := range []events.Cluster{cluster(2, 1), cluster(1, events.EveryMatch)} {
		b := newFixture(t, "linux", c)
		v := b.put("l1", "x", events.Version{}).Version
		if a := b.one(events.OpDelete, key("l1")); a.Before != v {
			t.Errorf("epoch %d, copies %s: Before = %s, want %s", c.Epoch, c.Copies, a.Before, v)
		}
	}
}

// With every-match, repair may be sending a value that the other owner is deleting at the same time.
func TestWrite_DeleteOfAbsentKey(t *testing.T) {
	for copies, wantsTombstone := range map[events.Copies]bool{1: false, events.EveryMatch: true} {
		b := newFixture(t, "linux", cluster(1, copies))

		a := b.one(events.OpDelete, key("l1"))

		record, err := b.store.Get([]byte("l1"))
		if err != nil || a.Status != events.StatusAbsent || record.Deleted != wantsTombstone {
			t.Errorf("copies %s: answered %s, and stored %+v, %v", copies, a.Status, record, err)
		}
	}
}

// Without the watermark, the value would return after a restart with a slow clock.
func TestWrite_SavesExpiryBeforeRevealingIt(t *testing.T) {
	for _, tt := range []struct {
		op   events.Op
		kind events.Update
	}{
		{events.OpGet, ""},
		{events.OpDelete, ""},
		{events.OpUpdate, events.UpdateTouch},
		{events.OpUpdate, events.UpdateRead},
	} {
		b := newFixture(t, "linux", cluster(1, 1))
		b.putFor("l1", time.Second)
		b.now = b.now.Add(time.Minute)
		b.one(tt.op, update(tt.kind, "l1", ""))
		if got, want := b.store.ExpiryWatermark().UnixMilli(), b.stored("l1").Expires; got < want {
			t.Errorf("after %s %s the watermark is %d, want at least %d", tt.op, tt.kind, got, want)
		}
	}
}

// Only writes that still wait for the disk count toward the limit.
func TestWrite_LimitIsFreed(t *testing.T) {
	b := newFixture(t, "linux", cluster(1, 1))
	many := slices.Repeat([]events.Request{key("l1")}, 1000)
	for range 20 {
		b.want(b.do(events.OpDelete, many...)[0], events.StatusAbsent, "")
	}
}

func TestWrite_ReadOwnsItsValue(t *testing.T) {
	b := newDiskFixture(t, cluster(1, 1))
	answers := b.do(events.OpPut, update("", "l1", "value"), update(events.UpdateRead, "l1", ""))
	if got := string(answers[1].Value); got != "value" {
		t.Errorf("read %q after the store has reused its buffer, want the value", got)
	}
}

// An intent locks its key until repair finds and resolves it.
func TestWrite_LeftoverIntent(t *testing.T) {
	for _, kind := range []events.Update{events.UpdateSet, events.UpdateInstall} {
		b := newFixture(t, "linux", cluster(1, 1))
		b.put("l2", "x", events.Version{})
		lock := update(kind, "l1", "intent")
		lock.Raw = true
		lock.Expires = events.IntentExpires
		if kind == events.UpdateInstall {
			lock.Version = b.Clock.Next()
		}
		b.want(b.one(events.OpUpdate, lock), events.StatusStored, "")

		rename := update(events.UpdateRename, "l2", "")
		rename.Other = lock.Key
		for _, r := range []events.Request{update(events.UpdateAppend, "l1", "x"), rename} {
			b.want(b.one(events.OpUpdate, r), events.ErrBusy.Status(), events.ErrBusy)
		}
		if stale := b.StaleIntents(); len(stale) > 0 {
			t.Errorf("after a raw %s the intents %s are stale at once", kind, stale)
		}
		b.now = b.now.Add(time.Minute)
		if got := fmt.Sprintf("%s", b.StaleIntents()); got != "[l1]" {
			t.Errorf("after a raw %s the stale intents are %s, want [l1]", kind, got)
		}

		moved := update(events.UpdateInstall, "l1", "resolved")
		moved.Version = b.Clock.Next()
		b.want(b.one(events.OpUpdate, moved), events.StatusStored, "")
	}
}

// Apart from the resolution of an intent, a node refuses the updates that it cannot decide alone.
func TestUpdate_NeedsOtherOwners(t *testing.T) {
	c := cluster(1, events.EveryMatch)
	c.Nodes[1].Rule = `prefix "lm"`
	b := newFixture(t, "linux", c)
	shared, own := []byte("lm"), []byte("l1")
	v := b.put("lm", "x", events.Version{}).Version
	rename := events.Request{Key: shared, Update: events.UpdateRename, If: events.IfVersion, Before: v, Raw: true}
	rename.Other = own
	for name, r := range map[string]events.Request{
		"a conditional set": {Key: shared, Update: events.UpdateSet, If: events.IfVersion, Before: v},
		"a raw set":         {Key: shared, Update: events.UpdateSet, Raw: true},
		"a raw rename":      rename,
		"a fence":           {Key: own, Update: events.UpdateRead, Raw: true, Fence: v},
	} {
		if a := b.one(events.OpUpdate, r); a.Code != events.ErrRefused {
			t.Errorf("%s: got %s %q, want ErrRefused", name, a.Status, a.Code)
		}
	}
	resolve := events.Request{Key: shared, Update: events.UpdateSet, If: events.IfVersion, Before: v, Raw: true}
	b.want(b.one(events.OpUpdate, resolve), events.StatusStored, "")
}

func TestUpdate_TransactionEffects(t *testing.T) {
	b := newFixture(t, "linux", cluster(1, 1))
	for _, k := range []string{"l1", "l2", "l3"} {
		b.put(k, "old", events.Version{})
	}
	create := update(events.UpdateSet, "l1", "new")
	create.If = events.IfAbsent
	b.want(b.transact(create, update(events.UpdateSet, "l2", "new")), events.StatusUnchanged, "")
	b.wantValue("l1", "old")
	b.wantValue("l2", "old")

	erase := update(events.UpdateSet, "l2", "")
	erase.Expires = replica.Erased
	b.want(b.transact(update(events.UpdateRead, "l1", ""), erase, update(events.UpdateDelete, "l3", "")),
		events.StatusStored, "")
	b.wantValue("l1", "old")
	if !b.stored("l2").Deleted || !b.stored("l3").Deleted {
		t.Errorf("got %+v and %+v, want tombstones", b.stored("l2"), b.stored("l3"))
	}

	b.restart("linux", cluster(2, 1)) // a previous owner may have a newer record
	b.want(b.transact(create), events.ErrBusy.Status(), events.ErrBusy)
}

// A write that has waited through a pause of the process could replace a later one.
func TestCutoff_PauseMakesWritesLate(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newDiskFixture(t, cluster(1, 1))
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		go b.DetectPauses(ctx)
		synctest.Wait()

		writes := []events.Request{{}, {Raw: true}, {If: events.IfVersion}}
		for i := range writes {
			b.SetCutoff(&writes[i])
		}
		b.now = b.now.Add(time.Minute)
		for _, r := range writes {
			if err := b.CheckCutoff(r.Cutoff); !errors.Is(err, events.ErrLate) {
				t.Errorf("raw %t, if %q: got %v, want ErrLate", r.Raw, r.If, err)
			}
		}
	})
}

func TestCutoff_OwnerFindsItsOwn(t *testing.T) {
	b := newDiskFixture(t, cluster(1, events.EveryMatch))
	own := b.Cutoffs.Now().Add(time.Second)
	foreign := own.Add(1000 * time.Hour)
	r := events.Request{Cutoff: foreign, OtherCutoffs: []events.Instant{foreign, own}}
	b.SetCutoff(&r)
	if r.Cutoff != own {
		t.Errorf("Cutoff = %d, want %d", r.Cutoff, own)
	}
}

// Each of two processes with one name lacks the writes of the other.
func TestNode_StopsForDuplicate(t *testing.T) {
	b := newFixture(t, "linux", cluster(1, 1))
	b.StopForDuplicate(events.ErrNameTaken)
	b.want(b.one(events.OpGet, key("l1")), events.ErrNameTaken.Status(), events.ErrNameTaken)
	b.now = b.now.Add(time.Hour)
	b.want(b.one(events.OpGet, key("l1")), events.StatusAbsent, "")
}

// Only the writes that are waiting for the disk count toward the limit, so a node stays writable.
func TestWrite_FinishedWritesLeaveTheLimit(t *testing.T) {
	b := newFixture(t, "linux", cluster(1, 1))
	puts := make([]events.Request, 256)
	for i := range puts {
		puts[i].Key = fmt.Appendf(nil, "l%d", i)
	}

	for range 16_384/len(puts) + 1 {
		b.want(b.do(events.OpPut, puts...)[0], events.StatusStored, "")
	}
}
