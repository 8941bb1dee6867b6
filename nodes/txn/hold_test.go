package txn

import (
	"bytes"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"dht/events"
	"dht/nodes/coordinator"
	"dht/nodes/paxos"
	"dht/nodes/replica"
)

// disturb makes another client call write between the read and the commit of each attempt of s. The attempt goes on
// when write has returned or is blocked. The result waits for all those calls.
func (f *fixture) disturb(s *script, write func()) (wait func()) {
	var writers sync.WaitGroup
	s.then = func(*View) error {
		writers.Go(write)
		synctest.Wait()
		return nil
	}
	return writers.Wait
}

// mustDo is like plain, for a goroutine other than the test's. It fails the test if a command fails.
func (f *fixture) mustDo(list string) {
	for _, command := range commands(list) {
		op, r := parse(command)
		if _, err := do(f.byName["mac"].NewBatch(func() {}, func() {}), "", op, r); err != nil {
			f.t.Errorf("%s: %v", command, err)
		}
	}
}

// mustCommitOnMac runs a transaction on another node than linux.
func (f *fixture) mustCommitOnMac(list string) {
	s := f.script(list)
	mac := NewManager(f.byName["mac"])
	if err := mac.Run(mac.coordinator.NewBatch(func() {}, func() {}), "", &s.Txn); err != nil {
		f.t.Errorf("%s: %v", list, err)
	}
	mac.Wait()
}

// send sends an update, and fails the test if that fails.
func (f *fixture) send(r events.Request) events.Answer {
	f.t.Helper()
	a, err := do(f.batch(), "", events.OpUpdate, r)
	if err != nil {
		f.t.Fatal(err)
	}
	return a
}

// hold holds key for a transaction that begins now, and returns the request that ends the hold.
func (f *fixture) hold(key string, shared bool) (end events.Request) {
	r := paxos.HoldKey([]byte(key))
	r.Priority = f.node.Clock.Next()
	r.Shared = shared
	f.send(r)

	end = paxos.EndHold(r.Key)
	end.Priority = r.Priority
	return end
}

// A read-only transaction succeeds at its second attempt, whoever writes its keys. The writers succeed too.
func TestHold_ReadOnly(t *testing.T) {
	for name, write := range map[string]func(*fixture){
		"plain writes":            func(f *fixture) { f.mustDo("add l1 1, add l2 1, add m 1") },
		"transactions at linux":   func(f *fixture) { f.mustCommitOnMac("add l1 1, add l2 1"); f.mustDo("add m 1") },
		"transactions everywhere": func(f *fixture) { f.mustCommitOnMac("add l1 1, add l2 1, add m 1") },
	} {
		atOneAndThreeCopies(t, name, func(t *testing.T, f *fixture) {
			f.RunClock()
			f.plain("set l1 0, set l2 0, set m 0")
			s := f.script("get l1, get l2, get m")
			s.ReadOnly = true
			wait := f.disturb(s, func() { write(f) })
			begun := time.Now()
			f.run(s)
			wait()

			f.wantResult(s, nil)
			f.wantReplies(s, "1 1 1")
			if got := f.plain("get l1, get l2, get m"); got != "2 2 2" || s.attempts != 2 {
				t.Errorf("the keys are %q after %d attempts, want %q after 2", got, s.attempts, "2 2 2")
			}
			if took := time.Since(begun); took >= replica.HoldTimeout(f.node.IntentPatience(), 0) {
				t.Errorf("the writers have waited %v, until the holds expired", took)
			}
		})
	}
}

// A transaction on many busy keys succeeds at its second attempt.
func TestHold_ManyBusyKeys(t *testing.T) {
	for _, owners := range []string{"l", "l m"} {
		atOneAndThreeCopies(t, owners, func(t *testing.T, f *fixture) {
			f.RunClock()
			var busy []string
			for owner := range strings.FieldsSeq(owners) {
				busy = append(busy, strings.Fields(numbered(owner, 24))...)
			}

			s := f.script("get l-read, del l-absent, add " + strings.Join(busy, " 1000, add ") + " 1000")
			wait := f.disturb(s, func() {
				var writers sync.WaitGroup
				for _, key := range busy {
					writers.Go(func() { f.mustDo("add " + key + " 1") })
				}
				writers.Wait()
			})
			f.run(s)
			wait()

			f.wantResult(s, nil)
			if s.attempts != 2 {
				t.Errorf("it took %d attempts, want 2", s.attempts)
			}
			for _, key := range busy {
				if got, want := f.plain("get "+key), fmt.Sprint(1000+s.attempts); got != want {
					t.Errorf("%s is %s, want %s", key, got, want)
				}
			}
		})
	}
}

// Holds stop the locks of other transactions.
func TestHold_BusyWithTransactions(t *testing.T) {
	atOneAndThreeCopies(t, "add", func(t *testing.T, f *fixture) {
		f.RunClock()
		s := f.script("add l 1000, add m 1000")
		wait := f.disturb(s, func() { f.mustCommitOnMac("add l 1, add m 1") })
		f.run(s)
		wait()

		f.wantResult(s, nil)
		if got, want := f.plain("get l, get m"), fmt.Sprintf("%d %[1]d", 1000+s.attempts); got != want {
			t.Errorf("the keys are %q, want %q", got, want)
		}
	})
}

// A read succeeds although the coordinator of a key answers no hold.
func TestHold_CoordinatorHangs(t *testing.T) {
	inCluster(t, "read", 3, func(t *testing.T, f *fixture) {
		f.intercept(func(_ string, _ events.Op, r *events.Request) error {
			if !r.Priority.IsZero() {
				return errReplyLost
			}
			return nil
		})
		s := f.script("get l, get m, get a")
		s.ReadOnly = true
		f.during(s, "set m 1")
		f.run(s)

		f.wantResult(s, nil)
		f.wantReplies(s, "- 1 -")
	})
}

// An owner refuses a read of a locked key if it cannot let it wait. The transaction then tries again.
func TestReadOnly_RetriesALockedKey(t *testing.T) {
	inCluster(t, "read", 1, func(t *testing.T, f *fixture) {
		f.RunClock()
		f.commitWithoutRelease()
		mac := f.Nodes["mac"]
		mac.SetResolver(impatient{f.byName["mac"].Proposer})

		s := f.script("get m1, get a")
		s.ReadOnly = true
		f.run(s)
		f.wantResult(s, nil)
		f.wantReplies(s, "1 -")
	})
}

// impatient lets no request wait for an intent, and has each resolved at once.
type impatient struct{ *paxos.Proposer }

func (r impatient) Schedule(d time.Duration, f func()) { r.After(d, f) }
func (impatient) Patience(time.Time) time.Duration     { return 0 }
func (impatient) HasAnswered(string, time.Time) bool   { return true }

func (r impatient) Deadline(request *events.Request, begun time.Time) time.Time {
	key := bytes.Clone(request.Key)
	r.After(time.Millisecond, func() { r.Resolve(key) })
	return begun
}

// A tentative transaction leaves its group at the first conflict, so the next attempt may have fewer keys.
func TestHold_MemberHasLeft(t *testing.T) {
	atOneAndThreeCopies(t, "set", func(t *testing.T, f *fixture) {
		f.RunClock()
		s := f.script("set l1 1, set l2 1")
		s.Txn.batch = s.batch
		a := attempts{Manager: f.Manager, batch: s.batch, turn: &turn{end: func() {}}}
		a.priority = f.node.Clock.Next()
		a.noteConflict(nil, map[string]*entry{"l-left": {key: []byte("l-left")}})

		if err := a.next([]*Txn{&s.Txn}); err != nil {
			t.Fatal(err)
		}
		if got := f.plain("get l1, get l2"); got != "1 1" {
			t.Errorf("the keys are %q, want %q", got, "1 1")
		}
	})
}

// A write waits until every holder has left or has expired.
func TestHold_Ends(t *testing.T) {
	for ended, wantQuarters := range map[int]time.Duration{0: 5, 1: 4, 2: 1} {
		atOneAndThreeCopies(t, fmt.Sprint(ended, " ended"), func(t *testing.T, f *fixture) {
			f.RunClock()
			quarter := replica.HoldTimeout(f.node.IntentPatience(), 0) / 4

			// Neither the timer of an earlier hold nor a repeated end affects the later holds.
			earlier := f.hold("l", true)
			f.send(earlier)
			time.Sleep(2 * quarter)

			begun := time.Now()
			first := f.hold("l", true)
			time.Sleep(quarter)
			second := f.hold("l", true)
			for _, end := range []events.Request{earlier, second, first}[:1+ended] {
				f.send(end)
			}
			f.mustDo("set l 1")

			if took, want := time.Since(begun), wantQuarters*quarter; took != want {
				t.Errorf("the write has ended after %v, want %v", took, want)
			}
		})
	}
}

// A transaction waits for an older holder, and passes a younger one.
func TestHold_OldestWins(t *testing.T) {
	for _, isOlder := range []bool{true, false} {
		atOneAndThreeCopies(t, fmt.Sprint("older=", isOlder), func(t *testing.T, f *fixture) {
			f.RunClock()
			s := f.script("add l 1, add m 1")
			s.Txn.batch = s.batch
			a := attempts{Manager: f.Manager, batch: s.batch, turn: &turn{end: func() {}}, conflicts: 1}
			a.priority = f.node.Clock.Next()
			end := f.hold("m", false)

			want := time.Duration(0)
			if !isOlder {
				want = 100 * time.Millisecond
				a.priority = f.node.Clock.Next()
				time.AfterFunc(want, func() { f.send(end) })
			}

			begun := time.Now()
			err := a.next([]*Txn{&s.Txn})
			if took := time.Since(begun); err != nil || took != want {
				t.Errorf("got %v after %v, want a commit after %v", err, took, want)
			}
		})
	}
}

// The transaction that has begun first goes first, even if it has its conflict later.
func TestHold_PriorityIsAge(t *testing.T) {
	inCluster(t, "age", 3, func(t *testing.T, f *fixture) {
		now := f.node.Clock.Now()
		young := (&attempts{Manager: f.Manager, begun: now}).newPriority()
		old := (&attempts{Manager: f.Manager, begun: now.Add(-time.Second)}).newPriority()
		if old.Compare(young) >= 0 {
			t.Errorf("the older transaction has the priority %s, want it below %s", old, young)
		}
	})
}

// Transactions on overlapping keys all commit over a slow link: one on all keys, and others on two each.
func TestHold_WideBesideNarrow(t *testing.T) {
	atOneAndThreeCopies(t, "add", func(t *testing.T, f *fixture) {
		f.RunClock()
		f.delay.Store(int64(50 * time.Millisecond))
		const pairs, rounds = 6, 5

		var all []string
		var writers sync.WaitGroup
		var added [pairs]int
		var stop atomic.Bool
		for i := range pairs {
			all = append(all, fmt.Sprintf("add l%d 1000, add a%[1]d 1000", i))
			writers.Go(func() {
				for ; !stop.Load(); added[i]++ {
					f.mustCommitOnMac(fmt.Sprintf("add l%d 1, add a%[1]d 1", i))
					time.Sleep(time.Duration(20*i) * time.Millisecond)
				}
			})
		}

		for range rounds {
			s := f.script(strings.Join(all, ", "))
			f.run(s)
			f.wantResult(s, nil)
		}
		stop.Store(true)
		writers.Wait()

		for i, n := range added {
			want := fmt.Sprintf("%d %[1]d", 1000*rounds+n)
			if got := f.plain(fmt.Sprintf("get l%d, get a%[1]d", i)); got != want || n < rounds {
				t.Errorf("pair %d is %q after %d commits, want %q after at least %d", i, got, n, want, rounds)
			}
		}
	})
}

// A reader that has stopped waiting for a hold does not get it later, when it would only delay the writers.
func TestHold_NotGrantedAfterDeadline(t *testing.T) {
	atOneAndThreeCopies(t, "read", func(t *testing.T, f *fixture) {
		f.RunClock()
		end := f.hold("l", false)
		r := paxos.HoldKey([]byte("l"))
		r.Priority = f.node.Clock.Next()
		f.coordinator.Do(events.OpUpdate, r, 100*time.Millisecond, func(events.Answer, error) {})
		time.Sleep(200 * time.Millisecond)
		f.send(end)

		begun := time.Now()
		f.mustDo("set l 1")
		if took := time.Since(begun); took > 0 {
			t.Errorf("a write has waited for %v", took)
		}
	})
}

// Only a complete answer stands for its key, and it outlives the buffer that it came in.
func TestHoldAnswers(t *testing.T) {
	h := holdAnswers{byKey: map[string]events.Answer{}}
	buffer := []byte("value")
	h.add([]byte("complete"), events.Answer{Status: events.StatusFound, Value: buffer}, nil)
	h.add([]byte("too large"), events.Answer{Status: events.StatusFound, Bytes: 5}, nil)
	h.add([]byte("failed"), events.Answer{}, events.ErrOwnerOffline)
	h.add([]byte("stuck"), events.Answer{}, replica.StuckError("mac", []byte("stuck")))
	clear(buffer)

	answers, err := h.take()
	h.add([]byte("late"), events.Answer{Status: events.StatusAbsent}, nil)
	if len(answers) != 1 || string(answers["complete"].Value) != "value" || !replica.IsStuck(err) {
		t.Errorf("got %v and %v, want only the complete answer, and the stuck key's error", answers, err)
	}
}

// Values that are too large to come with the holds are read all the same.
func TestHold_LargeValues(t *testing.T) {
	atOneAndThreeCopies(t, "read", func(t *testing.T, f *fixture) {
		f.RunClock()
		large := strings.Repeat("x", maxBytesWithHolds)
		f.plain("set l " + large + ", set m " + large)
		s := f.script("get l, get m, get a, add l-count 1")
		f.during(s, "set m "+large+"y")
		f.run(s)

		f.wantResult(s, nil)
		if want := large + " " + large + "y - 1"; s.replies != want {
			t.Errorf("the replies have %d bytes, want %d", len(s.replies), len(want))
		}
	})
}

// A hold does not keep a transaction from releasing the keys that it has locked before.
func TestHold_LetsLocksBeReleased(t *testing.T) {
	atOneAndThreeCopies(t, "release", func(t *testing.T, f *fixture) {
		f.RunClock()
		f.delay.Store(int64(time.Millisecond))
		done := make(chan struct{})
		go func() {
			f.mustCommitOnMac("set l 1, set a 1")
			close(done)
		}()

		for !f.node.HoldsIntent([]byte("l")) {
			time.Sleep(time.Millisecond / 4)
		}
		f.hold("l", false)
		<-done
		time.Sleep(10 * time.Millisecond)

		if r, err := f.node.Store.Get([]byte("l")); err != nil || string(r.Value) != "1" {
			t.Errorf("l is %q, %v; want 1", r.Value, err)
		}
	})
}

// An attempt with holds neither returns an intent as a value, nor keeps an abandoned one from being resolved.
func TestHold_AbandonedIntent(t *testing.T) {
	inCluster(t, "read", 1, func(t *testing.T, f *fixture) {
		f.RunClock()
		s := f.script("get l1, get m1, get a")
		s.ReadOnly = true
		f.commitWithoutRelease()

		a := attempts{Manager: f.Manager, batch: s.batch, readOnly: true, conflicts: 1}
		a.priority = f.node.Clock.Next()
		s.Txn.batch = s.batch
		if err := a.next([]*Txn{&s.Txn}); err != coordinator.ErrConflict || s.attempts != 0 {
			t.Fatalf("with holds: got %v after %d calls of the body, want a conflict and none", err, s.attempts)
		}
		for begun := time.Now(); s.attempts == 0; {
			if err := a.next([]*Txn{&s.Txn}); err != nil && time.Since(begun) > f.node.IntentPatience() {
				t.Fatal(err)
			}
		}
		f.wantReplies(s, "1 1 -")
	})
}

// A read-only transaction can read a committed primary that waits for a node, together with other keys.
func TestReadOnly_StuckPrimary(t *testing.T) {
	inCluster(t, "read", 1, func(t *testing.T, f *fixture) {
		f.loseMacAfterCommit()
		s := f.script("get l1, get a")
		s.ReadOnly = true
		f.run(s)

		f.wantResult(s, nil)
		f.wantReplies(s, "1 -")
	})
}

func TestRun_AwaitRelease(t *testing.T) {
	for _, await := range []bool{false, true} {
		inCluster(t, fmt.Sprint(await), 1, func(t *testing.T, f *fixture) {
			f.RunClock()
			f.delay.Store(int64(time.Millisecond))
			s := f.script("set l 1, set m 1")
			s.AwaitRelease = await
			f.run(s)

			f.wantResult(s, nil)
			if locked := f.node.HoldsIntent([]byte("l")); locked == await {
				t.Errorf("l is locked after the reply: %v", locked)
			}
		})
	}
}

// A value that expires between the two reads keeps its version, but is a change all the same.
func TestReadOnly_ValueExpires(t *testing.T) {
	inCluster(t, "read", 1, func(t *testing.T, f *fixture) {
		f.plain("setex l 1, set m 1")
		s := f.script("get l, get m")
		s.ReadOnly = true
		s.then = func(*View) error {
			f.Advance(2 * time.Second)
			return nil
		}
		f.run(s)

		f.wantResult(s, nil)
		f.wantReplies(s, "- 1")
	})
}

// At level all, a read-only transaction needs every owner.
func TestReadOnly_LevelAll(t *testing.T) {
	inCluster(t, "read", 3, func(t *testing.T, f *fixture) {
		f.level = events.LevelAll
		f.cut("android")
		s := f.script("get l, get m")
		s.ReadOnly = true
		f.run(s)

		f.wantResult(s, events.ErrOwnerOffline)
	})
}

// The hold of a transaction with thousands of keys lasts longer, and still ends by itself.
func TestHold_GrowsWithTheKeys(t *testing.T) {
	atOneAndThreeCopies(t, "", func(t *testing.T, f *fixture) {
		f.RunClock()
		r := paxos.HoldKey([]byte("m"))
		r.Priority = f.node.Clock.Next()
		r.Keys = 2500
		f.send(r)

		begun := time.Now()
		f.mustDo("set m 1")
		period := replica.HoldTimeout(f.node.IntentPatience(), 0)
		if took := time.Since(begun); took < 3*period || took >= 4*period {
			t.Errorf("the write has waited %v, want three times %v", took, period)
		}
	})
}

// A transaction with thousands of keys outlasts the ordinary timeouts, and a writer that is faster than it.
func TestHold_LargeTransaction(t *testing.T) {
	atOneAndThreeCopies(t, "", func(t *testing.T, f *fixture) {
		f.RunClock()
		s := f.script("add m 1")
		s.Add(keys(numbered("l", 3000))...)
		var writers sync.WaitGroup
		s.then = func(*View) error {
			writers.Go(func() { f.mustDo("add m 10") })
			time.Sleep(f.coordinator.DefaultTimeout() * 6 / 10)
			if s.attempts == 1 {
				time.Sleep(f.coordinator.DefaultTimeout())
			}
			return nil
		}
		f.run(s)
		writers.Wait()

		f.wantResult(s, nil)
		if got := f.plain("get m"); got != "21" || s.attempts != 2 {
			t.Errorf("m is %q after %d attempts, want 21 after 2", got, s.attempts)
		}
	})
}

// The loss of a node, which may be the holder's, ends such a hold after its current period.
func TestHold_EndsEarlyAfterALoss(t *testing.T) {
	inCluster(t, "", 1, func(t *testing.T, f *fixture) {
		r := paxos.HoldKey([]byte("m"))
		r.Priority = f.node.Clock.Next()
		r.Keys = 2500
		f.send(r)
		f.Lose("android")
		f.RunClock()

		begun := time.Now()
		f.mustDo("set m 1")
		if took := time.Since(begun); took >= 2*replica.HoldTimeout(time.Second, 0) {
			t.Errorf("the write has waited %v", took)
		}
	})
}
