package paxos_test

import (
	"bytes"
	"slices"
	"strings"
	"testing"
	"time"

	"dht/events"
	"dht/nodes/nodetest"
	"dht/nodes/paxos"
	"dht/nodes/replica"
)

var three = nodetest.Three(1, 3)

// deletes are the two requests that delete a key.
var deletes = map[events.Op]events.Request{events.OpDelete: {}, events.OpUpdate: {Update: events.UpdateDelete}}

// Linux stores a write in its first round, but the other owners do not confirm that. The write takes effect once.
func TestProposer_RetryDoesNotRepeatWrite(t *testing.T) {
	superseded := fate{answer: &events.Answer{Status: events.StatusSuperseded}}
	readOnly := fate{answer: &events.Answer{Status: events.StatusReadOnly, Code: events.ErrReadOnly}}
	staleMap := fate{answer: &events.Answer{Status: events.StatusStaleMap, Code: events.ErrStaleMap}}
	for name, tt := range map[string]struct {
		firstPrepare fate // at the owner that is asked first
		accept       fate
		nextPrepare  fate
	}{
		"the answers are lost":              {accept: fate{answerLost: true}},
		"the others use another map":        {accept: staleMap},
		"the next prepare is rejected too":  {accept: superseded, nextPrepare: superseded},
		"a full disk has refused a prepare": {firstPrepare: readOnly, accept: superseded},
	} {
		scenario(t, name, three, func(t *testing.T, n *network) {
			sent := 0
			n.route(func(m message) fate {
				sent++
				switch {
				case sent == 1:
					return tt.firstPrepare
				case m.round == 1 && m.op == events.OpAccept:
					return tt.accept
				case m.round == 2 && m.op == events.OpPrepare:
					return tt.nextPrepare
				}
				return fate{}
			})
			n.write("linux", events.OpUpdate, appending("a"))
			n.wantValue("linux", "a")
		})
	}
}

// Android alone holds a write that was never acknowledged. An answer that rules the write out must stay true when
// android returns.
func TestProposer_UnconfirmedWriteDoesNotReturn(t *testing.T) {
	for op, q := range deletes {
		scenario(t, "after a delete by "+string(op), three, func(t *testing.T, n *network) {
			n.plant(value("a"), "android")
			n.wait(time.Millisecond)
			n.cutOff("android")
			n.write("linux", op, q)
			n.wantValue("linux", "")
		})
	}

	scenario(t, "after a delete that is combined with a read", three, func(t *testing.T, n *network) {
		n.plant(value("a"), "android")
		n.wait(time.Millisecond)
		n.cutOff("android")
		n.start("linux", events.OpGet, events.Request{}) // the next two wait for it together
		n.start("linux", events.OpDelete, events.Request{})
		n.do("linux", events.OpGet, events.Request{})
		n.wantValue("linux", "")
	})

	scenario(t, "after it was refused as late", three, func(t *testing.T, n *network) {
		n.enableOffers("linux")
		n.route(func(m message) fate {
			if m.round != 1 {
				return fate{lost: m.to == "android"}
			}
			arrives := m.op == events.OpAccept && m.to == "android"
			return fate{lost: !arrives, answerLost: true, answerDelay: 20 * time.Millisecond}
		})
		put := value("a")
		put.Cutoff = n.Nodes["linux"].Cutoffs.Limit(0, 10*time.Millisecond)
		a := n.do("linux", events.OpPut, put)
		if got := n.stored("android").Value; a.Code != events.ErrLate || string(got) != "a" {
			t.Fatalf("got %s %q and android has %q, want a late write that android has stored", a.Status, a.Error, got)
		}
		n.wantValue("linux", "")
	})
}

func TestProposer_PreparedBallot(t *testing.T) {
	scenario(t, "keeps a long value", three, func(t *testing.T, n *network) {
		long := strings.Repeat("a", 2000)
		n.write("linux", events.OpPut, value(long))
		n.write("linux", events.OpUpdate, appending("b"))
		n.wantValue("linux", long+"b")
	})

	// Over slow links linux stores last, so the write that times out leaves no trace on it.
	scenario(t, "serves only one write", three, func(t *testing.T, n *network) {
		n.route(func(message) fate { return fate{delay: 100 * time.Millisecond} })
		n.write("linux", events.OpPut, value("a"))
		n.do("linux", events.OpPut, events.Request{Value: []byte("b"), Left: 50})
		n.write("linux", events.OpPut, value("c"))
		n.wantValue("mac", "c")
	})

	for name, tt := range map[string]struct {
		level  events.Level
		accept fate
	}{
		"needs more than the promise of level one": {level: events.LevelOne},
		"needs the promises of a quorum":           {accept: fate{answer: &events.Answer{Status: events.StatusStored}}},
	} {
		scenario(t, name, nodetest.Three(1, 2), func(t *testing.T, n *network) {
			n.route(func(m message) fate {
				if m.op == events.OpAccept {
					return tt.accept
				}
				return fate{}
			})
			n.write("linux", events.OpPut, events.Request{Level: tt.level})
			n.wait(5 * time.Millisecond)

			n.route(nil)
			n.write("linux", events.OpPut, value("b"))
			if len(n.messages(events.OpPrepare)) == 0 {
				t.Error("the write has used a ballot that only linux has promised")
			}
		})
	}
}

func TestProposer_Levels(t *testing.T) {
	scenario(t, "a quorum write behind one at level one needs a quorum", three, func(t *testing.T, n *network) {
		n.cutOff("mac", "android")
		n.start("linux", events.OpGet, events.Request{Left: 100}) // the writes wait for it together
		one := n.start("linux", events.OpPut, events.Request{Level: events.LevelOne})
		quorum := n.start("linux", events.OpPut, events.Request{Level: events.LevelQuorum})
		if a := one(); a.Status != events.StatusStored {
			t.Errorf("level one: got %s %q, want stored", a.Status, a.Error)
		}
		if a := quorum(); a.Code == "" {
			t.Errorf("quorum: got %s without any other owner, want an error", a.Status)
		}
	})

	scenario(t, "a write at level one reaches the other owners", three, func(t *testing.T, n *network) {
		n.write("linux", events.OpPut, events.Request{Value: []byte("a"), Level: events.LevelOne})
		n.wait(5 * time.Millisecond)
		if got := n.stored("mac").Value; string(got) != "a" {
			t.Errorf("mac has %q, want a", got)
		}
	})
}

func TestProposer_Queue(t *testing.T) {
	scenario(t, "a write does not overtake a slow one", three, func(t *testing.T, n *network) {
		n.route(func(m message) fate {
			if m.round == 1 {
				return fate{delay: 20 * time.Millisecond}
			}
			return fate{}
		})
		get := n.start("linux", events.OpGet, events.Request{})
		first := n.start("linux", events.OpUpdate, appending("a"))
		get()
		n.wait(time.Millisecond)
		n.write("linux", events.OpUpdate, appending("b"))
		first()
		n.wantValue("linux", "ab")
	})

	scenario(t, "the sender may reuse its buffer after the answer", three, func(t *testing.T, n *network) {
		n.slowDown("android")
		put := value("a")
		n.write("linux", events.OpPut, put)
		put.Value[0] = 'x'
		n.wait(time.Second)
		if got := n.stored("android").Value; string(got) != "a" {
			t.Errorf("android has %q, want a", got)
		}
	})

	scenario(t, "the sender may reuse the target of a rename", three, func(t *testing.T, n *network) {
		n.write("linux", events.OpPut, events.Request{Key: []byte("l2"), Value: []byte("a")})
		n.slowDown("android")
		target := bytes.Clone(key)
		n.write("linux", events.OpUpdate, events.Request{Key: []byte("l2"), Update: events.UpdateRename, Other: target})
		target[1] = 'x'
		n.wait(200 * time.Millisecond)
		if got := n.stored("android").Value; string(got) != "a" {
			t.Errorf("android has %q, want a", got)
		}
	})

	scenario(t, "a hold ends although its transaction never writes", three, func(t *testing.T, n *network) {
		n.write("linux", events.OpPut, value("a"))
		n.write("linux", events.OpUpdate, paxos.HoldKey(key))
		n.write("linux", events.OpPut, value("b"))
	})
}

// Only requests that are in flight count against the proposer's limits.
func TestProposer_Limits(t *testing.T) {
	scenario(t, "bytes", three, func(t *testing.T, n *network) {
		large := make([]byte, 40<<20)
		enqueue := func() func() events.Answer {
			reply, await := n.expect()
			n.proposers["linux"].Enqueue(&paxos.Request{
				Request:  events.Request{Key: key, Update: events.UpdateRead, Value: large},
				Deadline: n.Now().Add(time.Second),
				Reply:    reply,
			})
			return await
		}
		first, second := enqueue(), enqueue()
		got := []events.Code{first().Code, second().Code, enqueue()().Code}
		if want := []events.Code{"", events.ErrBusy, ""}; !slices.Equal(got, want) {
			t.Errorf("got %q, want %q", got, want)
		}
	})

	scenario(t, "requests", three, func(t *testing.T, n *network) {
		gets := slices.Repeat([]events.Request{{Key: key, To: "linux"}}, 1000)
		for range 17 {
			reply, await := n.expect()
			n.proposers["linux"].Do(events.OpGet, gets, func(a []events.Answer) { reply(a[len(a)-1]) })
			if a := await(); a.Code != "" {
				t.Fatal(a.Error)
			}
		}
	})
}

func TestProposer_Intents(t *testing.T) {
	scenario(t, "an outdated lock on the coordinator loses no write", three, func(t *testing.T, n *network) {
		n.plant(intent(), "linux")
		n.plant(value("a"), "mac", "android")
		n.write("linux", events.OpUpdate, appending("b"))
		n.wantValue("mac", "ab")
	})

	scenario(t, "a raw read returns only a lock that a quorum holds", three, func(t *testing.T, n *network) {
		n.plant(intent(), "linux")
		n.cutOff("android")
		a := n.do("linux", events.OpGet, events.Request{Raw: true})
		if got := n.stored("mac").Value; string(a.Value) != "lock" || string(got) != "lock" {
			t.Errorf("the read returns %q and mac has %q, want the lock in both", a.Value, got)
		}
	})

	scenario(t, "a write behind a lock waits for its release", three, func(t *testing.T, n *network) {
		n.start("linux", events.OpGet, events.Request{}) // the lock and the write wait for it together
		lock := n.start("linux", events.OpUpdate, raw(events.UpdateSet, intent()))
		write := n.start("linux", events.OpUpdate, appending("b"))
		lock()
		n.write("linux", events.OpUpdate, raw(events.UpdateSet, value("a")))
		write()
		n.wantValue("linux", "ab")
	})

	scenario(t, "a fence stops a lock that is still on its way", three, func(t *testing.T, n *network) {
		n.plant(value("a"), "linux", "mac", "android")
		lock := raw(events.UpdateSet, intent())
		lock.Fence = n.Nodes["linux"].Clock.Next()
		lock.Map = n.Map.ID()
		n.write("linux", events.OpUpdate, raw(events.UpdateRead, paxos.Fence(key, lock.Fence)))
		if a := n.do("linux", events.OpUpdate, lock); a.Status != events.StatusUnchanged {
			t.Errorf("the lock is %s %q, want unchanged", a.Status, a.Error)
		}
	})
}

// WATCH compares the last write by a client, which Before names if that is not the tombstone itself.
func TestProposer_ReadReportsDeleteAsLastWrite(t *testing.T) {
	for op, q := range deletes {
		scenario(t, string(op), three, func(t *testing.T, n *network) {
			n.write("linux", events.OpPut, value("a"))
			deleted := n.write("linux", op, q).Version
			a := n.do("linux", events.OpUpdate, events.Request{Update: events.UpdateRead})
			if a.Version != deleted || !a.Before.IsZero() {
				t.Errorf("got version %s and last write %s, want only the delete %s", a.Version, a.Before, deleted)
			}
		})
	}
}

// A value that has expired under a lock is put back. Watchers get its expiry from the owners, and no delete.
func TestProposer_RestoresAnExpiredValue(t *testing.T) {
	scenario(t, "long ago", three, func(t *testing.T, n *network) {
		lock := value("lock")
		lock.Expires = events.IntentExpires
		n.plant(lock, "linux", "mac", "android")

		restore := raw(events.UpdateSet, events.Request{Value: []byte("a"), Expires: 2})
		restore.Written = events.LastAt(time.UnixMilli(1))
		n.start("linux", events.OpUpdate, restore)
		n.wait(20 * time.Millisecond)

		accepts := n.messages(events.OpAccept)
		if len(accepts) == 0 || !accepts[0].Raw || accepts[0].Deleted || accepts[0].Expires != 2 {
			t.Errorf("got the accepts %+v, want a raw one of the value", accepts)
		}
	})
}

// A write may wait for longer than its TTL. Watchers still get the value and its expiry, and no delete.
func TestProposer_WriteOutlastsItsTTL(t *testing.T) {
	set := events.Request{Update: events.UpdateSet, Value: []byte("b"), TTL: 5}
	touch := events.Request{Update: events.UpdateTouch, TTL: 5}
	read := events.Request{Update: events.UpdateRead}
	setUntil := func(expires int64) events.Request { // counted from the start of the scenario
		return events.Request{Update: events.UpdateSet, Value: []byte("b"), Expires: expires}
	}

	for name, tt := range map[string]struct {
		updates []events.Request
		deletes bool
	}{
		"a set":                {updates: []events.Request{set}},
		"a touch":              {updates: []events.Request{touch}},
		"a set, then a read":   {updates: []events.Request{set, read}},
		"a transaction's set":  {updates: []events.Request{setUntil(5)}},
		"a read, then that":    {updates: []events.Request{read, setUntil(5)}},
		"reported absent":      {updates: []events.Request{setUntil(5), read}, deletes: true},
		"too late to announce": {updates: []events.Request{setUntil(-1500)}, deletes: true},
	} {
		scenario(t, name, three, func(t *testing.T, n *network) {
			n.plant(value("a"), "linux", "mac", "android")
			n.slowDown("mac", "android")
			n.start("linux", events.OpGet, events.Request{}) // the updates wait for it together
			for _, q := range tt.updates {
				if q.Expires != 0 {
					q.Expires += n.Now().UnixMilli()
				}
				n.start("linux", events.OpUpdate, q)
			}
			n.wait(200 * time.Millisecond)

			accepts := n.messages(events.OpAccept)
			if len(accepts) == 0 || accepts[0].Deleted != tt.deletes {
				t.Errorf("got the accepts %+v, want Deleted to be %v in the first", accepts, tt.deletes)
			}
			n.wantValue("mac", "")
		})
	}
}

func TestProposer_KeepsATTLThatHasNotElapsed(t *testing.T) {
	scenario(t, "a minute", three, func(t *testing.T, n *network) {
		n.write("linux", events.OpPut, events.Request{Value: []byte("a"), TTL: 60_000})
		n.wait(59 * time.Second)
		n.wantValue("mac", "a")
		n.wait(2 * time.Second)
		n.wantValue("mac", "")
	})
}

// The owners tell watchers of a record according to its cause, unless the accept is raw.
func TestProposer_WatchersSeeEveryChange(t *testing.T) {
	set := events.Request{Update: events.UpdateSet, Value: []byte("b")}
	touch := events.Request{Update: events.UpdateTouch, TTL: 60_000}
	for name, tt := range map[string]struct {
		updates []events.Request
		want    events.Cause
	}{
		"a write":                       {[]events.Request{set}, events.CauseWrite},
		"a touch":                       {[]events.Request{touch}, events.CauseTouch},
		"a write combined with a touch": {[]events.Request{set, touch}, events.CauseWrite},
	} {
		scenario(t, name, three, func(t *testing.T, n *network) {
			n.plant(value("a"), "linux", "mac", "android")
			n.start("linux", events.OpGet, events.Request{}) // the updates wait for it together
			for _, q := range tt.updates {
				n.start("linux", events.OpUpdate, q)
			}
			n.wait(20 * time.Millisecond)
			accepts := n.messages(events.OpAccept)
			if len(accepts) == 0 || accepts[0].Raw || accepts[0].Cause != tt.want {
				t.Errorf("got the accepts %+v, want one with cause %d that is not raw", accepts, tt.want)
			}
		})
	}
}

func expiring(n *network, ttl time.Duration) events.Request {
	return events.Request{Value: []byte("a"), Expires: n.Now().Add(ttl).UnixMilli()}
}

// The owners learn from the accept whether the value that it replaces had expired.
func TestProposer_NamesTheExpiredValue(t *testing.T) {
	for _, first := range []string{"linux", "mac"} { // only linux is left with a prepared ballot
		for ttl, expires := range map[time.Duration]bool{20 * time.Millisecond: true, time.Minute: false} {
			scenario(t, first+" "+ttl.String(), three, func(t *testing.T, n *network) {
				old := n.write(first, events.OpPut, expiring(n, ttl))
				n.wait(30 * time.Millisecond)
				n.write("linux", events.OpPut, value("b"))

				var want events.Version
				if expires {
					want = old.Version
				}
				accepts := n.messages(events.OpAccept)
				if got := accepts[len(accepts)-1].Expired; got != want || old.Version.IsZero() {
					t.Errorf("after a write of %v, the accept names %v, want %v", old.Version, got, want)
				}
			})
		}
	}
}

// An expiry is reported only once a quorum has a tombstone, so that no slower clock can revive the value.
func TestProposer_ExpiryIsFinal(t *testing.T) {
	wantTombstone := func(t *testing.T, n *network, a events.Answer) {
		t.Helper()
		accepts := n.messages(events.OpAccept)
		if len(a.Value) > 0 || len(accepts) == 0 || !accepts[0].Deleted || accepts[0].Cause != events.CauseExpiry {
			t.Errorf("got %s %q after the accepts %+v, want no value and a tombstone", a.Status, a.Value, accepts)
		}
	}

	for op, q := range map[events.Op]events.Request{
		events.OpGet:    {},
		events.OpUpdate: {Update: events.UpdateSet, If: events.IfPresent},
	} {
		scenario(t, "found by "+string(op), three, func(t *testing.T, n *network) {
			n.plant(expiring(n, time.Second), "linux", "mac", "android")
			n.wait(1100 * time.Millisecond)
			wantTombstone(t, n, n.write("linux", op, q))
		})
	}

	scenario(t, "found by another owner", three, func(t *testing.T, n *network) {
		v := n.plant(expiring(n, time.Second), "linux")
		n.plant(events.Request{Version: v, Deleted: true}, "mac")
		n.cutOff("android")
		wantTombstone(t, n, n.write("linux", events.OpGet, events.Request{}))
	})
}

// A node that has heard from no other one since its start does not decide whether a value has expired.
func TestProposer_UnconfirmedClock(t *testing.T) {
	restartLinux := func(n *network, offset time.Duration) {
		clock := events.NewClock(func() time.Time { return n.Now().Add(offset) })
		linux, err := replica.New(replica.Options{
			Map:      n.Map,
			Name:     "linux",
			Store:    n.Nodes["linux"].Store,
			Clock:    clock,
			Calendar: events.NewCalendar(clock.Now),
			Cutoffs:  n.Nodes["linux"].Cutoffs,
		})
		if err != nil {
			n.t.Fatal(err)
		}
		linux.StartExpiryClock()
		n.Nodes["linux"] = linux
		n.restartProposer("linux")
		n.enableOffers("linux")
	}

	scenario(t, "that is ahead deletes no value", three, func(t *testing.T, n *network) {
		n.plant(expiring(n, time.Second), "linux", "mac", "android")
		restartLinux(n, time.Minute)
		n.do("linux", events.OpGet, events.Request{Left: 100})
		n.wantValue("mac", "a")
	})

	scenario(t, "that is behind revives no value", three, func(t *testing.T, n *network) {
		n.plant(expiring(n, 10*time.Second), "linux", "mac", "android")
		n.wait(11 * time.Second)
		n.exchangeInfos()
		restartLinux(n, -5*time.Second)
		n.do("linux", events.OpUpdate, events.Request{Update: events.UpdateTouch, Left: 100}) // would remove the TTL
		n.wantValue("mac", "")
	})
}

// A write without a deadline may have waited in a socket while its node was paused, and its sender has written again.
func TestProposer_RefusesWriteAfterPause(t *testing.T) {
	for name, send := range entryPoints {
		scenario(t, name, three, func(t *testing.T, n *network) {
			n.Nodes["linux"].Cutoffs.Tick(time.Second)
			n.wait(3 * time.Second) // no further tick comes
			reply, await := n.expect()
			put := []events.Request{{Key: key}}
			send(n.proposers["linux"], events.OpPut, put, func(a []events.Answer) { reply(a[0]) })
			if a := await(); a.Code != events.ErrLate {
				t.Errorf("got %s %q, want late", a.Status, a.Error)
			}
		})
	}
}

// entryPoints are the ways in which a message reaches a proposer.
var entryPoints = map[string]func(*paxos.Proposer, events.Op, []events.Request, func([]events.Answer)){
	"Do": (*paxos.Proposer).Do,
	"DoUnbounded": func(p *paxos.Proposer, op events.Op, reqs []events.Request, reply func([]events.Answer)) {
		p.DoUnbounded(op, reqs, nil, reply)
	},
}

func TestProposer_AlwaysAnswers(t *testing.T) {
	for _, phase := range []events.Op{events.OpPrepare, events.OpAccept} {
		scenario(t, "the other owners die before the "+string(phase), three, func(t *testing.T, n *network) {
			n.route(func(m message) fate {
				if m.op == events.OpPrepare && phase == events.OpAccept {
					return fate{}
				}
				return fate{delay: never}
			})
			write := n.start("linux", events.OpPut, events.Request{Left: 391})
			n.wait(5 * time.Millisecond)
			for _, name := range []string{"mac", "android"} {
				n.Nodes["linux"].Members().Gone(name, n.Now(), n.Now())
			}
			if a := write(); a.Code == "" {
				t.Errorf("got %s, want an error", a.Status)
			}
		})
	}

	scenario(t, "no higher ballot is left", three, func(t *testing.T, n *network) {
		highest := events.Version(bytes.Repeat([]byte{0xff}, len(events.Version{})))
		n.route(func(message) fate {
			return fate{answer: &events.Answer{Status: events.StatusSuperseded, Version: highest}}
		})
		if a := n.do("linux", events.OpPut, value("a")); a.Code == "" {
			t.Errorf("got %s, want an error", a.Status)
		}
	})

	scenario(t, "the bus loses an accept", three, func(t *testing.T, n *network) {
		n.lossy.Store(true)
		accepts := 0
		n.route(func(m message) fate {
			if m.op == events.OpAccept && accepts < 2 {
				accepts++
				return fate{delay: never}
			}
			return fate{}
		})
		n.write("linux", events.OpPut, value("a"))
	})

	scenario(t, "an offer to a single owner is overtaken", three, func(t *testing.T, n *network) {
		n.cutOff("android")
		n.enableOffers("linux")
		n.route(func(m message) fate {
			if m.round == 1 {
				return fate{lost: true, delay: 20 * time.Millisecond}
			}
			return fate{}
		})
		write := n.start("linux", events.OpPut, value("a"))
		n.plant(value("b"), "mac", "android")
		if a := write(); a.Code != events.ErrUnknown {
			t.Errorf("got %s %q, want an unknown outcome", a.Status, a.Error)
		}
	})
}

// The coordinator has stored a guest's offer, and another write has built on it. That the coordinator then rejects the
// guest's delayed prepare proves nothing about the offer, so the write must not be forwarded and run again.
func TestProposeAsGuest_RejectedPrepare(t *testing.T) {
	scenario(t, "leaves the outcome unknown", three, func(t *testing.T, n *network) {
		n.enableOffers("mac")
		n.route(func(m message) fate {
			switch {
			case m.Guest && m.op == events.OpPrepare:
				return fate{delay: 600 * time.Millisecond}
			case m.Guest:
				return fate{answerDelay: 900 * time.Millisecond}
			}
			return fate{}
		})
		reply, await := n.expect()
		q := appending("a")
		q.Key = key
		n.proposers["mac"].ProposeAsGuest(events.OpUpdate, &q, reply)

		n.wait(5 * time.Millisecond)
		n.plant(value("ab"), "linux", "android")
		if a := await(); a.Code != events.ErrUnknown {
			t.Errorf("got %q %q, want an unknown outcome", a.Status, a.Error)
		}
	})
}
