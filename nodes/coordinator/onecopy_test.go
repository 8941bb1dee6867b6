package coordinator_test

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"dht/events"
	"dht/nodes/coordinator"
	"dht/nodes/nodetest"
	"dht/nodes/paxos"
	"dht/nodes/replica"
)

// newSoleLedger returns a ledger at one copy. linux has l1, which is the primary, and mac has m1.
func newSoleLedger(t *testing.T) *ledger {
	l := &ledger{Cluster: nodetest.NewCluster(t, nodetest.Three(1, 1)), t: t}
	l.RunClock()
	l.start()
	l.do(events.OpPut, put("l1", "old"))
	l.do(events.OpPut, put("m1", "old"))
	return l
}

// ask sends a message straight to a node, as a plain client does, and returns a function that waits for the answers.
func (l *ledger) ask(node string, op events.Op, reqs ...events.Request) (await func() []events.Answer) {
	done := make(chan []events.Answer, 1)
	l.Nodes[node].Do(op, reqs, func(answers []events.Answer) { done <- append([]events.Answer(nil), answers...) })
	return func() []events.Answer { return <-done }
}

func (l *ledger) list(node string, limit int) string {
	var keys []string
	for _, a := range l.ask(node, events.OpKeys, events.Request{Limit: limit})() {
		keys = append(keys, string(a.Key))
	}
	return strings.TrimSpace(strings.Join(keys, " "))
}

// creations returns changes that create l0, which is then the primary, and m0.
func (l *ledger) creations() (all []coordinator.Change) {
	for _, key := range []string{"l0", "m0"} {
		c := coordinator.Change{Read: l.get(key), Write: put(key, "new")}
		c.Write.Update, c.Write.If = events.UpdateSet, events.IfAbsent
		all = append(all, c)
	}
	return all
}

func appendTo(key, suffix string) events.Request {
	r := put(key, suffix)
	r.Update = events.UpdateAppend
	return r
}

// Wherever the committing node stops, plain gets find all of the transaction or none, and no error.
func TestOneCopy_NodeStops(t *testing.T) {
	for writes := range commitWrites + 1 {
		synctest.Test(t, func(t *testing.T) {
			l := newSoleLedger(t)
			if err := l.commit(l.changes(), writes); (err == nil) != (writes >= decidedAfter) {
				t.Errorf("after %d writes: %v", writes, err)
			}

			secondary := l.ask("mac", events.OpGet, put("m1", ""))()[0]
			primary := l.ask("linux", events.OpGet, put("l1", ""))()[0]
			if got := fmt.Sprintf("%s %s", primary.Value, secondary.Value); got != valuesAfter(writes) {
				t.Errorf("after %d writes the keys are %q, want %q", writes, got, valuesAfter(writes))
			}
		})
	}
}

// Requests that wait keep their order for each key, also around a rename, and other keys pass them.
func TestOneCopy_BlockedRequestsKeepTheirOrder(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newSoleLedger(t)
		_ = l.commit(l.changes(), decidedAfter)
		begun := time.Now()

		first := l.ask("mac", events.OpGet, put("m1", ""))
		l.ask("mac", events.OpUpdate, appendTo("m1", "1"), appendTo("m1", "2"))
		l.ask("mac", events.OpUpdate, events.Request{Key: []byte("m1"), Other: []byte("m2"), Update: events.UpdateRename})
		last := l.ask("mac", events.OpUpdate, appendTo("m2", "3"))

		if a := l.ask("mac", events.OpPut, put("m3", "free"))()[0]; a.Status != events.StatusStored || time.Since(begun) > 0 {
			t.Errorf("another key is %s after %v, want it stored at once", a.Status, time.Since(begun))
		}
		last()
		if got := fmt.Sprintf("%s %s", first()[0].Value, l.get("m2").Value); got != "new new123" {
			t.Errorf("the first get and the renamed key are %q, want %q", got, "new new123")
		}
	})
}

func TestOneCopy_RenameWaitsForItsTarget(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newSoleLedger(t)
		l.do(events.OpPut, put("m2", "renamed"))
		_ = l.commit(l.changes(), decidedAfter)

		l.ask("mac", events.OpUpdate, events.Request{Key: []byte("m2"), Other: []byte("m1"), Update: events.UpdateRename})()
		l.want("new renamed")
	})
}

// A key whose transaction needs a node that is down fails at once, and names that node. A committed primary can still
// be read, but no write may replace it.
func TestOneCopy_StuckKeys(t *testing.T) {
	for _, tt := range []struct{ down, node, key, value string }{
		{down: "linux", node: "mac", key: "m1"},
		{down: "mac", node: "linux", key: "l1", value: "new"},
	} {
		synctest.Test(t, func(t *testing.T) {
			l := newSoleLedger(t)
			_ = l.commit(l.changes(), decidedAfter)
			l.Lose(tt.down)
			begun := time.Now()

			write := l.ask(tt.node, events.OpPut, put(tt.key, "other"))()[0]
			if err := write.Err(); !replica.IsStuck(err) || !strings.Contains(err.Error(), tt.down+" is unavailable") {
				t.Errorf("put of %s: %v, want an error that names %s", tt.key, err, tt.down)
			}
			read := l.ask(tt.node, events.OpGet, put(tt.key, ""))()[0]
			if string(read.Value) != tt.value || replica.IsStuck(read.Err()) != (tt.value == "") {
				t.Errorf("get of %s: %q, %v; want %q", tt.key, read.Value, read.Err(), tt.value)
			}
			if waited := time.Since(begun); waited > 0 {
				t.Errorf("the requests have waited %v", waited)
			}

			if stored, _ := l.Nodes[tt.node].Store.Get([]byte(tt.key)); stored.Version == read.Version {
				t.Error("the get has returned the version of the intent, by which a raw write could replace that")
			}
			if got := l.Nodes[tt.node].Info().StuckKeys; !maps.Equal(got, map[string]int{tt.down: 1}) {
				t.Errorf("StuckKeys = %v, want 1 for %s", got, tt.down)
			}
		})
	}
}

// Once the missing node is back, the first request for a key does not wait for its transaction any longer.
func TestOneCopy_OldIntentIsResolvedAtOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newSoleLedger(t)
		_ = l.commit(l.changes(), decidedAfter)
		time.Sleep(1500 * time.Millisecond) // in virtual time

		begun := time.Now()
		l.want("new new")
		if waited := time.Since(begun); waited > 0 {
			t.Errorf("the gets have waited %v", waited)
		}
	})
}

// A node that is about to stop lets the transactions finish that have locked its keys, and takes part in no others.
func TestOneCopy_StopLocking(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newSoleLedger(t)
		_ = l.commit(l.changes(), decidedAfter)
		time.AfterFunc(100*time.Millisecond, func() { l.engines["linux"].Proposer.Resolve([]byte("l1")) })

		mac := l.Nodes["mac"]
		mac.StopLocking()
		if locked := mac.Info().LockedKeys; locked > 0 {
			t.Errorf("mac still has %d locked keys", locked)
		}
		if err := l.commit(l.creations(), commitWrites); !errors.Is(err, events.ErrOwnerOffline) {
			t.Errorf("a further commit returns %v, want it refused", err)
		}
	})
}

// A listing has a new key once its transaction has committed, and not before.
func TestOneCopy_ListingOfNewKeys(t *testing.T) {
	for _, tt := range []struct {
		name   string
		writes int
		down   string
		limit  int
		want   string
	}{
		{name: "committed", writes: decidedAfter, want: "m0 m1"},
		{name: "undecided", writes: decidedAfter - 1, want: "m1"},
		{name: "stuck", writes: decidedAfter - 1, down: "linux", want: "m1"},
		{name: "stuck, and alone on its page", writes: decidedAfter - 1, down: "linux", limit: 1, want: "m1"},
	} {
		synctest.Test(t, func(t *testing.T) {
			l := newSoleLedger(t)
			_ = l.commit(l.creations(), tt.writes)
			if tt.down != "" {
				l.Lose(tt.down)
			}

			if got := l.list("mac", tt.limit); got != tt.want {
				t.Errorf("%s: mac lists %q, want %q", tt.name, got, tt.want)
			}
		})
	}
}

// A hold delays other writes until the transaction's own has arrived, or for a short time.
func TestOneCopy_Hold(t *testing.T) {
	for holderWrites, want := range map[bool]string{true: "own+", false: "old+"} {
		synctest.Test(t, func(t *testing.T) {
			l := newSoleLedger(t)
			held := l.ask("mac", events.OpUpdate, paxos.HoldKey([]byte("m1")))()[0]
			delayed := l.ask("mac", events.OpUpdate, appendTo("m1", "+"))
			synctest.Wait()

			if holderWrites {
				own := put("m1", "own")
				own.Update, own.If, own.Before, own.Raw = events.UpdateSet, events.IfVersion, held.Version, true
				l.ask("mac", events.OpUpdate, own)()
			}
			delayed()
			l.want("old " + want)
		})
	}
}

// A request does not wait beyond its deadline, and is not executed afterwards.
func TestOneCopy_WaitEndsAtDeadline(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newSoleLedger(t)
		_ = l.commit(l.changes(), decidedAfter)
		hurried := put("m1", "late")
		hurried.Left = 300

		begun := time.Now()
		a := l.ask("mac", events.OpPut, hurried)()[0]
		if waited := time.Since(begun); !replica.IsLocked(a.Err()) || waited >= 300*time.Millisecond {
			t.Errorf("got %v after %v, want a refusal within 300 ms", a.Err(), waited)
		}
		l.want("new new")
	})
}

// After a change of the map, a put at the primary's new owner hides the proof of the commit. The other keys must get
// their new values all the same.
func TestOneCopy_PutHidesMovingPrimary(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newSoleLedger(t)
		_ = l.commit(l.changes(), decidedAfter)
		primary, _ := l.Nodes["linux"].Store.Get([]byte("l1"))
		primary.Key = []byte("l1")
		l.Change(nodetest.Swapped(2))
		l.start()
		l.do(events.OpPut, put("l1", "put"))

		if got := l.get("m1").Value; string(got) != string(events.ErrBusy) {
			t.Errorf("m1 is %q while the old owner has the proof, want it busy", got)
		}

		finished := make(chan error, 1)
		l.engines["linux"].Proposer.Finish(primary, func(err error) { finished <- err })
		if err := <-finished; err != nil {
			t.Fatal(err)
		}
		l.want("put new")
	})
}

// The new owner of a locked key lacks the intent, and so grants a hold. If that failed the release, the release would
// count as done, and the key would be rolled back once the primary is free.
func TestOneCopy_HoldSparesTheReleaseOfAMovingKey(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newSoleLedger(t)
		_ = l.commit(l.changes(), decidedAfter)
		primary, _ := l.Nodes["linux"].Store.Get([]byte("l1"))
		primary.Key = []byte("l1")
		l.Change(nodetest.Swapped(2))
		l.start()

		hold := paxos.HoldKey([]byte("m1"))
		hold.Priority = l.Nodes["linux"].Clock.Next()
		l.ask("linux", events.OpUpdate, hold)()

		finished := make(chan error, 1)
		l.engines["mac"].Proposer.Finish(primary, func(err error) { finished <- err })
		err := <-finished
		if got, _ := l.Nodes["linux"].Store.Get([]byte("m1")); err != nil || string(got.Value) != "new" {
			t.Errorf("the release ends with %v, and the new owner has %q; want nil and new", err, got.Value)
		}
	})
}

// A write that has waited is executed once, however often its queue is checked while the disk is busy.
func TestOneCopy_WaitingWriteRunsOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newSoleLedger(t)
		l.ask("mac", events.OpUpdate, paxos.HoldKey([]byte("m1")))()
		delayed := l.ask("mac", events.OpUpdate, appendTo("m1", "+"))
		synctest.Wait()

		stall := events.Change{Key: []byte("m2"), Decide: func(events.Record) (events.Record, bool) {
			time.Sleep(time.Second) // in virtual time; the hold expires meanwhile
			return events.Record{}, false
		}}
		l.Nodes["mac"].Store.Apply([]events.Change{stall}, func(error) {})
		delayed()
		synctest.Wait()
		l.want("old old+")
	})
}

// The waiting requests have a limit in number and in bytes. Those that have been answered do not count.
func TestOneCopy_WaitersAreLimited(t *testing.T) {
	for size, limit := range map[int]int{1: 16_384, 512 << 10: 128} {
		synctest.Test(t, func(t *testing.T) {
			l := newSoleLedger(t)
			r := put("m1", strings.Repeat("x", size))
			for range 2 {
				l.ask("mac", events.OpUpdate, paxos.HoldKey(r.Key))()
				var waiting []func() []events.Answer
				for range limit / 64 {
					waiting = append(waiting, l.ask("mac", events.OpPut, slices.Repeat([]events.Request{r}, 64)...))
					synctest.Wait()
				}
				if a := l.ask("mac", events.OpPut, r)()[0]; !replica.IsLocked(a.Err()) {
					t.Errorf("a put of %d bytes beyond the limit is %s, want it refused", size, a.Status)
				}

				l.ask("mac", events.OpUpdate, paxos.EndHold(r.Key))()
				for _, await := range waiting {
					if a := await()[63]; a.Status != events.StatusStored {
						t.Fatalf("a put of %d bytes within the limit: %v", size, a.Err())
					}
				}
			}
		})
	}
}

// The status counts a key whose lock cannot be released although all nodes are up, until it is released.
func TestOneCopy_UnresolvedKeys(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newSoleLedger(t)
		_ = l.commit(l.changes(), decidedAfter)
		mac := l.Nodes["mac"]
		if got := mac.Info().UnresolvedKeys; got != 0 {
			t.Errorf("before an attempt to resolve the key, UnresolvedKeys = %d, want 0", got)
		}

		disk := &unwritableStore{Store: mac.Store}
		disk.refuses.Store(true)
		mac.Store = disk
		l.engines["mac"].Proposer.Resolve([]byte("m1"))
		synctest.Wait()
		if got := mac.Info().UnresolvedKeys; got != 1 {
			t.Errorf("on an unwritable disk, UnresolvedKeys = %d, want 1", got)
		}

		disk.refuses.Store(false)
		l.want("new new")
		if got := mac.Info().UnresolvedKeys; got != 0 {
			t.Errorf("after the release, UnresolvedKeys = %d, want 0", got)
		}
	})
}

// unwritableStore refuses all changes while refuses is set.
type unwritableStore struct {
	replica.Store
	refuses atomic.Bool
}

func (s *unwritableStore) Apply(changes []events.Change, done func(error)) {
	if s.refuses.Load() {
		done(events.ErrReadOnly)
		return
	}
	s.Store.Apply(changes, done)
}

// A stuck transaction hides no key that existed before it from a listing.
func TestOneCopy_ListingOfLockedKeys(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newSoleLedger(t)
		changes := l.changes()
		changes[0].Write.Update, changes[0].Write.Value = events.UpdateDelete, nil
		_ = l.commit(changes, decidedAfter-1)
		l.Lose("linux")

		if got := l.list("mac", 0); got != "m1" {
			t.Errorf("mac lists %q, want m1", got)
		}
	})
}

// A stuck primary that a transaction has created is listed, and can be read until it expires.
func TestOneCopy_CreatedPrimaryIsStuck(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newSoleLedger(t)
		changes := l.creations()
		changes[0].Write.Expires = l.Now().Add(30 * time.Second).UnixMilli()
		_ = l.commit(changes, decidedAfter)
		l.Lose("mac")

		if got := l.list("linux", 0); got != "l0 l1" {
			t.Errorf("linux lists %q, want %q", got, "l0 l1")
		}
		head := l.ask("linux", events.OpGet, events.Request{Key: []byte("l0"), Head: true})()[0]
		if head.Status != events.StatusFound || head.Bytes != int64(len("new")) || head.Value != nil {
			t.Errorf("the head is %+v, want the size of the value", head)
		}

		l.Lose("mac") // which lets more time pass
		if a := l.ask("linux", events.OpGet, put("l0", ""))()[0]; !replica.IsStuck(a.Err()) {
			t.Errorf("after its expiry, the key is %s, want it stuck", a.Status)
		}
	})
}

// A node that is stopping still takes plain updates, and records the commit of a key that it has locked.
func TestOneCopy_StopLockingRecordsCommits(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newSoleLedger(t)
		_ = l.commit(l.changes(), decidedAfter-1)
		primary, _ := l.Nodes["linux"].Store.Get([]byte("l1"))
		l.Nodes["linux"].StopLocking()

		again := events.Request{Key: []byte("l1"), Update: events.UpdateSet, Value: primary.Value,
			Expires: events.IntentExpires, If: events.IfVersion, Before: primary.Version, Raw: true}
		for _, a := range l.ask("linux", events.OpUpdate, again, appendTo("l2", "+"))() {
			if a.Status != events.StatusStored {
				t.Errorf("got %s and %v, want it stored", a.Status, a.Err())
			}
		}
	})
}
