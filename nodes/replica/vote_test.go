package replica_test

import (
	"encoding/json"
	"errors"
	"strings"
	"testing"
	"time"

	"dht/events"
	"dht/nodes/placement"
)

// ballot returns a prepare or an accept.
func ballot(k string, v events.Version, value string) events.Request {
	return events.Request{Key: []byte(k), Version: v, Value: []byte(value)}
}

func (b *fixture) promise(k string, v events.Version) events.Answer {
	b.t.Helper()
	return b.one(events.OpPrepare, ballot(k, v, ""))
}

func (b *fixture) accept(k string, v events.Version, value string) {
	b.t.Helper()
	b.want(b.one(events.OpAccept, ballot(k, v, value)), events.StatusStored, "")
}

// trailer returns the last answer to a records request from mac.
func (b *fixture) trailer(r events.Request) events.Answer {
	r.To = "mac"
	answers := b.do(events.OpRecords, r)
	return answers[len(answers)-1]
}

// promisers are the ways in which a node comes to promise the ballot v for the key l1.
var promisers = map[string]func(b *diskFixture, v events.Version){
	"a prepare": func(b *diskFixture, v events.Version) { b.promise("l1", v) },
	"a prepare, and then the table fills up": func(b *diskFixture, v events.Version) {
		b.promise("l1", v)
		b.FillPromises(b.versionAt(0))
	},
	"a prepare, and then an old record renews the reservation": func(b *diskFixture, v events.Version) {
		b.promise("l1", v)
		b.accept("l2", b.versionAt(-time.Hour), "old")
		b.now = b.now.Add(time.Hour)
		b.Heartbeat()
	},
	"its own refill": func(b *diskFixture, v events.Version) {
		b.fixture = newStoppedFixture(b.t)
		b.boot(cluster(1, 3))
		b.want(b.promise("l1", v), events.ErrBusy.Status(), events.ErrBusy)
		b.must(b.FinishRefill(v))
	},
	"the refill of another node": func(b *diskFixture, v events.Version) {
		b.trailer(events.Request{Since: v}) // the first request only extends the reservation
		if !b.trailer(events.Request{Since: v}).Next {
			b.t.Fatal("the node does not confirm that it rejects the ballots")
		}
	},
	"a purge of tombstones": func(b *diskFixture, v events.Version) {
		b.must(b.Clock.Admit(v))
		b.PurgeTombstones(v)
	},
}

// A promise holds however it was made, and also after a crash.
func TestVote_KeepsPromises(t *testing.T) {
	for name, promise := range promisers {
		t.Run(name, func(t *testing.T) {
			b := newDiskFixture(t, cluster(1, 3))
			lower, promised := b.versionAt(time.Second), b.versionAt(time.Minute)
			promise(b, promised)
			for range 2 {
				if next := b.Clock.Next(); next.Compare(promised) <= 0 {
					t.Errorf("the next version is %s, want one above the promise %s", next, promised)
				}
				if b.trailer(events.Request{}).Status == events.StatusAbsent {
					t.Error("the node reports that it has never promised anything")
				}
				b.want(b.promise("l1", lower), events.StatusSuperseded, "")
				b.want(b.one(events.OpAccept, ballot("l1", lower, "late")), events.StatusSuperseded, "")
				b.crash()
			}
		})
	}
}

// The node confirms a ballot floor only if it is durable, and no earlier vote is still on its way to the disk.
func TestVote_ConfirmsBallotFloor(t *testing.T) {
	b := newDiskFixture(t, cluster(1, 3))
	b.disk.reserveErr = errDisk
	if b.trailer(events.Request{Since: b.versionAt(0)}).Next {
		t.Error("confirmed a floor that a crash would undo")
	}

	b.disk.reserveErr = nil
	for _, v := range implausibleVersions(t) {
		if b.trailer(events.Request{Since: v}).Next || b.store.Reserved() == v || b.Promised([]byte("l1")) == v {
			t.Fatalf("took the floor %s, which no ballot can exceed", v)
		}
	}

	floor := b.versionAt(time.Second)
	b.promise("l2", floor)
	open := b.sendStalled(events.OpAccept, ballot("l1", b.versionAt(0), "x"))
	if !b.RejectBallotsUpTo(floor) || open.Status == "" {
		t.Errorf("want the floor confirmed after the open vote has ended, whose answer is %+v", open)
	}
}

// The key has a record with ballot 2, and a promise for ballot 4.
func TestVote_AcceptsBelowPromise(t *testing.T) {
	for _, tt := range []struct {
		name    string
		ballot  time.Duration
		r       events.Request
		damaged bool
		stored  bool
	}{
		{"a write", 3, events.Request{}, false, false},
		{"a chosen record", 3, events.Request{Chosen: true}, false, true},
		{"an older chosen record", 1, events.Request{Chosen: true}, false, false},
		{"a chosen record over damage", 3, events.Request{Chosen: true}, true, false},
		{"the same ballot over damage", 2, events.Request{}, true, false},
		{"a checked repair of damage", 1, events.Request{Repair: true, AlsoAsked: true}, true, true},
		{"a checked repair of an intact record", 1, events.Request{Repair: true, AlsoAsked: true}, false, false},
		{"an unchecked repair of damage", 1, events.Request{Repair: true}, true, false},
		{"a checked write over damage", 1, events.Request{AlsoAsked: true}, true, false},
	} {
		t.Run(tt.name, func(t *testing.T) {
			b := newDiskFixture(t, cluster(1, 3))
			b.accept("l1", b.versionAt(2*time.Second), "old")
			b.promise("l1", b.versionAt(4*time.Second))
			if tt.damaged {
				b.disk.damaged = "l1"
			}

			tt.r.Key, tt.r.Value = []byte("l1"), []byte("new")
			tt.r.Version = b.versionAt(tt.ballot * time.Second)
			if tt.ballot == 2 {
				tt.r.Version = b.stored("l1").Version
			}
			status, value := events.StatusSuperseded, "old"
			if tt.stored {
				status, value = events.StatusStored, "new"
			}
			b.want(b.one(events.OpAccept, tt.r), status, "")
			b.wantValue("l1", value)
		})
	}
}

// An accept that arrives again is confirmed, but changes nothing and promises nothing.
func TestVote_RepeatedAccept(t *testing.T) {
	b := newDiskFixture(t, cluster(1, 3))
	r := ballot("l1", b.versionAt(0), "")
	r.Deleted = true // the value has expired since
	b.want(b.one(events.OpAccept, r), events.StatusStored, "")
	b.promise("l1", b.versionAt(2*time.Second))

	r = ballot("l1", r.Version, "expired")
	r.Next = b.versionAt(time.Second)
	r.Guest = true // a busy coordinator would refuse a new one
	b.Guests().SetProposer(localProposer{idle: false})
	for _, r.If = range []events.Condition{"", events.IfAbsent} { // the second is an offer
		a := b.one(events.OpAccept, r)
		b.want(a, events.StatusStored, "")
		if a.Next || !b.stored("l1").Deleted {
			t.Errorf("got Next = %t and the record %+v, want no promise and the tombstone", a.Next, b.stored("l1"))
		}
	}
}

// A promise comes with all that the node has accepted.
func TestVote_PrepareReportsRecord(t *testing.T) {
	b := newDiskFixture(t, cluster(1, 3))
	stale := b.Clock.Next()
	long := strings.Repeat("x", 64<<10)
	b.accept("long", b.Clock.Next(), long)
	b.accept("short", b.Clock.Next(), "x")
	b.want(b.promise("short", stale), events.StatusSuperseded, "")
	b.want(b.promise("none", b.Clock.Next()), events.StatusAbsent, "")

	v := b.Clock.Next()
	answers := b.do(events.OpPrepare, ballot("long", v, ""), ballot("short", v, ""))
	if string(answers[0].Value) != long || string(answers[1].Value) != "x" {
		t.Errorf("got values of %d and %d bytes, want both whole", len(answers[0].Value), len(answers[1].Value))
	}

	b.sendStalled(events.OpAccept, ballot("new", b.Clock.Next(), "queued"))
	if a := b.promise("new", b.Clock.Next()); string(a.Value) != "queued" {
		t.Errorf("got %q: the prepare has overtaken an accept", a.Value)
	}

	b.disk.damaged = "short"
	b.want(b.promise("short", b.Clock.Next()), events.ErrCorrupt.Status(), events.ErrCorrupt)
}

func TestVote_RefusesInvalid(t *testing.T) {
	b := newDiskFixture(t, cluster(1, 1))
	b.want(b.one(events.OpAccept, ballot("l1", b.Clock.Next(), "x")), events.StatusError, events.ErrBadRequest)

	b = newDiskFixture(t, cluster(1, 3))
	b.want(b.one(events.OpAccept, ballot("l1", events.Version{}, "x")), events.StatusError, events.ErrBadRequest)
	answers := b.do(events.OpAccept, ballot("", b.Clock.Next(), "x"), ballot("l1", b.Clock.Next(), "x"))
	b.want(answers[0], events.StatusError, events.ErrBadRequest)
	b.want(answers[1], events.StatusStored, "")
}

// A clean stop lowers the reservation, so a vote that was waiting for it would not survive the restart.
func TestVote_FailsAtCleanStop(t *testing.T) {
	b := newDiskFixture(t, cluster(1, 3))
	waiting := b.sendStalled(events.OpPrepare, ballot("l1", b.Clock.Next(), ""))
	b.ReleaseReservation()
	b.want(*waiting, events.ErrStopped.Status(), events.ErrStopped)
	b.want(b.promise("l1", b.Clock.Next()), events.ErrStopped.Status(), events.ErrStopped)
}

// localProposer has requests for all keys, or for none.
type localProposer struct{ idle bool }

func (localProposer) Unlocked([]byte) {}

func (localProposer) IsProposing([]byte) bool { return false }

func (p localProposer) IfIdle(_ []byte, f func()) bool {
	if p.idle {
		f()
	}
	return p.idle
}

// After its cutoff, an offer is stored only if its own ballot was promised in time.
func TestVote_LateOffer(t *testing.T) {
	b := newDiskFixture(t, cluster(1, 3))
	b.Guests().SetProposer(localProposer{idle: true})
	r := ballot("l1", b.Clock.Next(), "")
	r.Guest = true
	r.Ticket = b.one(events.OpPrepare, r).Ticket
	r.If = events.IfAbsent
	r.Cutoff = b.Cutoffs.Now().Add(time.Second)
	b.now = b.now.Add(time.Minute)

	other := r
	other.Guest = false
	other.Version = b.Clock.Next()
	b.want(b.one(events.OpAccept, other), events.StatusSuperseded, "")
	b.want(b.one(events.OpAccept, r), events.StatusStored, "")
}

// A vote for the next map counts only if it is durable, and commits only that map.
func TestVote_OnMap(t *testing.T) {
	b := newDiskFixture(t, cluster(1, 3))
	next, rival := cluster(2, 3), cluster(2, 2)
	encoded, err := json.Marshal(next)
	b.must(err)
	r := ballot("", b.Clock.Next(), string(encoded))
	b.want(b.one(events.OpAccept, r), events.StatusError, events.ErrBadRequest) // it does not name the current map

	r.Map = b.Map().ID()
	for _, fault := range []*error{&b.disk.reserveErr, &b.disk.voteErr} {
		*fault = events.ErrReadOnly
		b.want(b.one(events.OpAccept, r), events.StatusReadOnly, events.ErrReadOnly)
		*fault = nil
	}
	b.want(b.one(events.OpAccept, r), events.StatusStored, "")

	if err := b.CommitMap(b.parse(rival).ID()); !errors.Is(err, events.ErrStaleMap) || b.Map().Epoch() != 1 {
		t.Errorf("CommitMap of another map = %v at epoch %d, want ErrStaleMap at 1", err, b.Map().Epoch())
	}

	// A node that has left has no vote.
	next.Nodes = next.Nodes[1:]
	next.Copies = 2
	b.must(b.AdoptMap(b.parse(next), []*placement.Map{}))
	r = ballot("", b.Clock.Next(), "")
	r.Map = b.Map().ID()
	b.want(b.one(events.OpPrepare, r), events.StatusError, events.ErrBadRequest)
}

// Repair resolves an intent that no request meets, and so has to learn of it.
func TestVote_TracksIntents(t *testing.T) {
	b := newDiskFixture(t, cluster(1, 3))
	lock := ballot("l1", b.Clock.Next(), "intent")
	lock.Expires = events.IntentExpires
	b.want(b.one(events.OpAccept, lock), events.StatusStored, "")
	b.now = b.now.Add(time.Hour)
	if stale := b.StaleIntents(); len(stale) != 1 || string(stale[0]) != "l1" {
		t.Errorf("the stale intents are %q, want l1", stale)
	}
}

// The next ballot that an accept promises holds after a crash too, because its proposer will skip the prepare.
func TestVote_KeepsPromiseOfNextBallot(t *testing.T) {
	b := newDiskFixture(t, cluster(1, 3))
	r := ballot("l1", b.versionAt(0), "x")
	r.Next = b.versionAt(time.Minute)
	if !b.one(events.OpAccept, r).Next {
		t.Fatal("the next ballot is not promised")
	}
	if b.Clock.Next().Compare(r.Next) <= 0 {
		t.Error("the clock, up to which a clean stop keeps the promises, is behind the next ballot")
	}

	rival := ballot("l1", b.versionAt(59*time.Second), "rival")
	b.crash()
	b.want(b.one(events.OpAccept, rival), events.StatusSuperseded, "")
}

func TestVote_KeepsEveryPromiseOfAMessage(t *testing.T) {
	b := newDiskFixture(t, cluster(1, 3))
	b.do(events.OpPrepare, ballot("l1", b.versionAt(time.Minute), ""), ballot("l2", b.versionAt(0), ""))

	rival := ballot("l1", b.versionAt(59*time.Second), "rival")
	b.crash()
	b.want(b.one(events.OpAccept, rival), events.StatusSuperseded, "")
}

func TestVote_OnTheMapKeepsPromiseOfNextBallot(t *testing.T) {
	b := newDiskFixture(t, cluster(1, 3))
	next, err := json.Marshal(cluster(2, 3))
	b.must(err)
	r := events.Request{Map: b.Map().ID(), Value: next, Version: b.versionAt(0), Next: b.versionAt(time.Minute)}
	if !b.one(events.OpAccept, r).Next {
		t.Fatal("the next ballot is not promised")
	}

	rival := events.Request{Map: r.Map, Version: b.versionAt(59 * time.Second)}
	b.crash()
	b.want(b.one(events.OpPrepare, rival), events.StatusSuperseded, "")
}
