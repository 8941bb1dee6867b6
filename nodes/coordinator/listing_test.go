package coordinator_test

import (
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"dht/events"
	"dht/events/intent"
	"dht/nodes/coordinator"
	"dht/nodes/replica"
)

// page describes the keys that linux lists.
func (l *ledger) page(r events.Request) string {
	text := ""
	page := l.ask("linux", events.OpKeys, r)()
	for _, a := range page[:len(page)-1] {
		text += fmt.Sprintf("%s:%d:%v ", a.Key, a.Bytes, a.Expires != 0)
		if current := l.get(string(a.Key)); current.Status == events.StatusFound && current.Version != a.Version {
			l.t.Errorf("%s is listed with the version %v, and has %v", a.Key, a.Version, current.Version)
		}
	}
	return text
}

// replacing returns changes that create l0, give l1 a longer value and a TTL, and delete m1.
func (l *ledger) replacing() []coordinator.Change {
	all := append(l.changes(), coordinator.Change{Read: l.get("l0"), Write: put("l0", "x"), Retried: !l.staged})
	all[0].Write.Update, all[0].Write.Value = events.UpdateDelete, nil
	all[1].Write.Value, all[1].Write.TTL = []byte("longer"), 3_600_000
	all[2].Write.Update, all[2].Write.If = events.UpdateSet, events.IfAbsent
	return all
}

// Wherever the committing node stops, a listing has what a get finds.
func TestListing_LockedKeys(t *testing.T) {
	for _, staged := range []bool{false, true} {
		for writes := range 8 {
			synctest.Test(t, func(t *testing.T) {
				l := newLedger(t)
				l.staged = staged
				err := l.commit(l.replacing(), writes)

				// The first page has only a key that may turn out not to exist.
				first := l.page(events.Request{Limit: 1, Left: 60_000})
				got := l.page(events.Request{Left: 60_000})
				want := "l1:3:false m1:3:false "
				if err == nil {
					want = "l0:1:false l1:6:true "
				}
				if got != want || first == "" || !strings.HasPrefix(want, first) {
					t.Errorf("staged: %v, after %d writes and %v: got %q and %q, want %q",
						staged, writes, err, first, got, want)
				}
			})
		}
	}
}

func TestListing_CountsNoPendingKey(t *testing.T) {
	for _, r := range []events.Request{{Head: true, Left: 60_000}, {Head: true, UpTo: []byte("z"), Left: 60_000}} {
		synctest.Test(t, func(t *testing.T) {
			l := newLedger(t)
			count := func() events.Answer { return l.ask("linux", events.OpKeys, r)()[0] }

			synctest.Wait() // linux may not have been in the quorum of the first puts
			before := count()
			_ = l.commit(l.replacing(), 1)
			if l.Nodes["linux"].Store.Stats().Keys != 3 {
				t.Fatal("the new key is not locked")
			}
			after := count()
			a, _ := replica.ParseKeySummary(&before)
			b, _ := replica.ParseKeySummary(&after)
			if r.UpTo == nil && before.Bytes != 2 || before.Bytes != after.Bytes || a.Checksum != b.Checksum {
				t.Errorf("got %+v, want %+v", after, before)
			}
		})
	}
}

// Without time to wait, an owner must not hide a key whose creation may have been acknowledged.
func TestListing_UndecidedKeys(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newLedger(t)
		l.staged = true
		_ = l.commit(l.replacing(), stagedAfter)

		got := ""
		for _, a := range l.ask("linux", events.OpKeys, events.Request{Left: 20})() {
			got += fmt.Sprintf("%s:%d ", a.Key, a.Bytes)
		}
		if want := "l0:1 l1:3 m1:3 :0 "; got != want {
			t.Errorf("got %q, want %q", got, want)
		}
		l.get("l0") // ends the transaction
	})
}

// A listing neither waits for a transaction that is still locking its keys, nor aborts it.
func TestListing_SparesAPendingTransaction(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newLedger(t)
		_ = l.commit(l.replacing(), 3)

		begun := time.Now()
		page := l.ask("linux", events.OpKeys, events.Request{})()
		synctest.Wait()
		primary, _ := l.Nodes["linux"].Store.Get([]byte("l0"))
		if len(page) != 3 || !primary.IsIntent() || time.Since(begun) > 0 {
			t.Errorf("got %+v after %v, and the primary is %+v", page, time.Since(begun), primary)
		}
	})
}

// The intents of an aborted transaction may outlast its primary.
func TestListing_LeftoverIntents(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newLedger(t)
		old := l.get("l1")
		for key, undo := range map[string]events.Request{
			"l1": {Update: events.UpdateSet, Value: old.Value, Written: old.Version},
			"l2": {Update: events.UpdateDelete, Written: old.Version},
		} {
			in := intent.Intent{Transaction: old.Version, State: intent.Pending, Primary: []byte("l0"), Undo: undo}
			in.Redo = events.Request{Update: events.UpdateSet, Value: []byte("aborted")}
			l.do(events.OpUpdate, events.Request{Key: []byte(key), Update: events.UpdateSet, Value: in.Encode(),
				Expires: events.IntentExpires, Raw: true})
		}
		synctest.Wait()

		if got, want := l.page(events.Request{Left: 60_000}), "l1:3:false m1:3:false "; got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	})
}
