package nodetest

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"dht/events"
	"dht/nodes/nodetest/needs"
)

// These are the cases of [Test] for replicated keys. They begin on a cluster of [Three] with three copies, so every
// node owns every key. The first owner is linux for the keys that begin with l, and mac for those with m.
//
// p.one and p.update send a request to one node, and p.want broadcasts it. Their last two arguments are the expected
// status and error code.

// replicatedCases returns the cases for keys with several copies.
func replicatedCases() map[string]func(*probe) {
	return map[string]func(*probe){
		"choice of coordinator": choiceOfCoordinator,
		"misaddressed":          misaddressed,
		"resend":                resend,
		"resend after restart":  resendAfterRestart,
		"level one":             levelOne,
		"levels":                levels,
		"too few owners":        tooFewOwners,
		"reads among writes":    readsAmongWrites,
		"concurrent if absent":  concurrentIfAbsent,
		"other coordinators":    otherCoordinators,
	}
}

// add returns an update that increments key by one, with id as its request ID.
func add(key, id string) events.Request {
	return events.Request{Key: []byte(key), Update: events.UpdateAdd, Value: []byte("1"), ID: []byte(id)}
}

// choiceOfCoordinator checks that only the node named in a write executes it, or the first owner if none is named.
func choiceOfCoordinator(p *probe) {
	owners := p.cluster.Map.Names(p.cluster.Map.Owners([]byte("l1"), nil))
	for _, to := range append([]string{""}, owners...) {
		executor := owners[0]
		if to != "" {
			executor = to
		}

		for _, op := range []events.Op{events.OpPut, events.OpDelete} {
			r := events.Request{Key: []byte("l1"), To: to}
			done := events.StatusStored
			if op == events.OpDelete {
				done = events.StatusDeleted
			}

			for i, name := range owners {
				if name == executor {
					if a := p.one(name, op, r, done, ""); a.Owner != i+1 || a.Version.IsZero() || len(a.Owners) < 2 {
						p.Errorf("%s at %s (owner %d): unexpected answer %+v", op, name, i+1, a)
					}
					continue
				}
				if a := p.one(name, op, r, events.StatusLeft, ""); a.To != executor || a.Owner != i+1 {
					p.Errorf("%s defers to %q as owner %d, want %q and %d", name, a.To, a.Owner, executor, i+1)
				}
			}
		}
	}
}

// misaddressed checks that a request is refused without effect if no node can execute it as addressed.
func misaddressed(p *probe) {
	// The request names a coordinator that is not in the cluster.
	p.put("l1", "stays")
	to := events.Request{Key: []byte("l1"), Value: []byte("x"), To: "windows"}
	a := p.one("linux", events.OpPut, to, events.StatusError, events.ErrBadRequest)
	if !strings.Contains(a.Error, `"windows"`) {
		p.Errorf("got error %q, want it to name the unknown node", a.Error)
	}
	p.one("mac", events.OpGet, events.Request{Key: to.Key, To: to.To}, events.StatusError, events.ErrBadRequest)
	p.get("l1", "stays")

	// With two copies, one node does not own l1 (its Ordinal is 0). That node refuses to coordinate the key. A rename
	// between keys with different owners is refused too.
	p.path.Close()
	p.start(Three(1, 2))
	rename := events.Request{Key: []byte("l1"), Other: []byte("m1"), Update: events.UpdateRename}
	p.update("linux", rename, events.StatusError, events.ErrRefused)
	for _, name := range p.cluster.Map.Names(nil) {
		if p.cluster.Map.Ordinal(p.cluster.Map.Index(name), []byte("l1")) == 0 {
			p.one(name, events.OpPut, events.Request{Key: []byte("l1"), To: name}, events.StatusError, events.ErrRefused)
			p.one(name, events.OpPut, request("l1"), events.StatusNotStored, "")
		}
	}
}

// resend checks that a resent write is executed once, and gets the same answer each time. A request is marked as a
// resend by Sent, the time of its first message.
func resend(p *probe) {
	// A node that has just started reports an unknown outcome for a resend that it does not know, because its previous
	// process may have executed the write. Let that period pass.
	p.cluster.Advance(2 * time.Minute)
	r := add("l1", "r1")
	first := p.update("linux", r, events.StatusStored, "")
	r.Sent = p.cluster.Now().UnixMilli()
	for range 3 {
		if a := p.update("linux", r, events.StatusStored, ""); string(a.Value) != "1" || a.Version != first.Version {
			p.Errorf("the resend got %+v, want %+v", a, first)
		}
	}
	if a := p.update("linux", add("l1", "r2"), events.StatusStored, ""); string(a.Value) != "2" {
		p.Errorf("a second add returned %s, want 2", a.Value)
	}
	late := add("l1", "r3") // a resend whose first message was lost
	late.Sent = p.cluster.Now().UnixMilli()
	if a := p.update("linux", late, events.StatusStored, ""); string(a.Value) != "3" {
		p.Errorf("a resend whose original was lost returned %s, want 3", a.Value)
	}
}

// restart restarts all nodes with the same map.
func (p *probe) restart() { p.change(Three(1, 3)) }

// resendAfterRestart checks that a write resent across a restart is not executed again, and has an unknown outcome.
func resendAfterRestart(p *probe) {
	r := add("l1", "r1")
	p.update("linux", r, events.StatusStored, "")
	r.Sent = p.cluster.Now().UnixMilli()
	p.restart()
	p.update("linux", r, events.StatusError, events.ErrUnknown)
	p.get("l1", "1")
}

// levelOne checks that a write acknowledged by the coordinator alone reaches the other owners later.
func levelOne(p *probe) {
	r := events.Request{Key: []byte("l1"), Value: []byte("v"), Level: events.LevelOne}
	stored := p.one("linux", events.OpPut, r, events.StatusStored, "")
	if !slices.Equal(stored.Owners, []string{"linux"}) {
		p.Errorf("stored by %v, want [linux]", stored.Owners)
	}
	for _, name := range []string{"mac", "android"} {
		needs.Until(p, name+" did not get the write", func() bool {
			a := p.send(name, events.OpGet, request("l1"))
			return len(a) == 1 && a[0].Version == stored.Version && string(a[0].Value) == "v"
		})
	}
	r = add("l2", "")
	r.Level = events.LevelOne
	for i := range 5 {
		if a := p.update("linux", r, events.StatusStored, ""); string(a.Value) != fmt.Sprint(i+1) {
			p.Errorf("counted to %s, want %d", a.Value, i+1)
		}
	}
}

// shortenTimeout restarts the cluster with a short coordinator timeout.
func (p *probe) shortenTimeout() {
	p.Helper()
	if testing.Short() {
		p.Skip("slow: waits for a node that is down")
	}
	p.cluster.Patience = 2 * time.Second
	p.restart()
}

// levels checks that, with one owner down, every level succeeds except LevelAll.
func levels(p *probe) {
	p.shortenTimeout()
	p.put("l1", "old")
	p.path.Stop("mac")
	for _, level := range []events.Level{events.LevelOne, events.LevelQuorum, ""} {
		value := "level=" + string(level)
		put := events.Request{Key: []byte("l1"), Value: []byte(value), Level: level}
		p.want(events.OpPut, put, events.StatusStored, "")
		o := p.want(events.OpGet, events.Request{Key: []byte("l1"), Level: level}, events.StatusFound, "")
		if string(o.Winner.Value) != value && level != events.LevelOne { // a read at LevelOne may be stale
			p.Errorf("get at level %q = %q, want the value just written", level, o.Winner.Value)
		}
	}

	all := events.Request{Key: []byte("l2"), Value: []byte("all"), Level: events.LevelAll}
	p.want(events.OpPut, all, "", events.ErrOwnerOffline)
	p.get("l1", "level=") // the cluster still serves the last value, written at the default level
}

// tooFewOwners checks that, without a majority, requests fail and report that they had no effect, except at LevelOne.
func tooFewOwners(p *probe) {
	p.shortenTimeout()
	p.put("l1", "old")
	p.path.Stop("mac")
	p.path.Stop("android")
	a := p.one("linux", events.OpPut, request("l2"), events.StatusError, events.ErrOwnerOffline)
	if !strings.Contains(a.Error, "nothing was done") {
		p.Errorf("got error %q, want it to report that nothing was done", a.Error)
	}
	p.want(events.OpGet, request("l1"), "", events.ErrOwnerOffline)
	one := events.Request{Key: []byte("l1"), Value: []byte("new"), Level: events.LevelOne}
	p.want(events.OpPut, one, events.StatusStored, "")
	one.Value = nil
	if o := p.want(events.OpGet, one, events.StatusFound, ""); string(o.Winner.Value) != "new" {
		p.Errorf("get at level one = %q, want new", o.Winner.Value)
	}
}

// readsAmongWrites checks that the requests of a batch for one key are executed in order.
func readsAmongWrites(p *probe) {
	read := events.Request{Key: []byte("l1"), Update: events.UpdateRead}
	rename := events.Request{Key: []byte("l1"), Other: []byte("l2"), Update: events.UpdateRename}
	moved := events.Request{Key: []byte("l2"), Update: events.UpdateRead}
	increment := add("l1", "")

	// Count to 2 in l1, move the counter to l2, and count in l1 again.
	batch := []events.Request{read, increment, read, increment,
		rename, read, moved, increment, read}
	want := []string{"absent ", "stored 1", "found 1", "stored 2",
		"stored ", "deleted ", "found 2", "stored 1", "found 1"}

	var got []string
	for _, a := range p.send("linux", events.OpUpdate, batch...) {
		got = append(got, fmt.Sprintf("%s %s", a.Status, a.Value))
	}
	if !slices.Equal(got, want) {
		p.Errorf("got %q, want %q", got, want)
	}
}

// concurrentIfAbsent checks that only one of several concurrent IfAbsent writes wins, even at different coordinators.
func concurrentIfAbsent(p *probe) {
	names := p.cluster.Map.Names(nil)
	for round := range 10 {
		answers := make(chan events.Answer, len(names))
		for _, name := range names {
			go func() {
				r := events.Request{Key: fmt.Appendf(nil, "l%d", round), Value: []byte(name), To: name,
					Update: events.UpdateSet, If: events.IfAbsent}
				answers <- p.send(name, events.OpUpdate, r)[0]
			}()
		}

		won := 0
		unknown := 0
		for range names {
			switch a := <-answers; {
			case a.Status == events.StatusStored:
				won++
			case a.Code == events.ErrUnknown:
				unknown++
			case a.Status != events.StatusUnchanged:
				p.Errorf("round %d: %+v", round, a)
			}
		}

		if won > 1 || won+unknown == 0 {
			p.Errorf("round %d: %d winners and %d unknown outcomes, want exactly one possible winner",
				round, won, unknown)
		}
	}
}

// otherCoordinators checks that renames neither lose nor duplicate increments that another coordinator applies to the
// source key concurrently.
func otherCoordinators(p *probe) {
	done := make(chan int)
	unknown := 0
	go func() {
		n := 0
		for range 100 {
			r := add("l1", "")
			r.To = "mac"
			switch a := p.send("mac", events.OpUpdate, r); {
			case len(a) == 1 && a[0].Status == events.StatusStored:
				n++
			case len(a) == 1 && a[0].Code == events.ErrUnknown:
				unknown++
			}
		}
		done <- n
	}()

	// Meanwhile, move the counter away repeatedly, and add up what was moved.
	moved := 0
	certain := true
	take := func() {
		rename := events.Request{Key: []byte("l1"), Other: []byte("m1"), To: "linux", Update: events.UpdateRename}
		a := p.send("linux", events.OpUpdate, rename)
		switch {
		case len(a) == 1 && a[0].Status == events.StatusAbsent:
			return
		case len(a) == 1 && a[0].Code == events.ErrUnknown: // two coordinators of one key may conflict
			certain = false
			return
		case len(a) != 1 || a[0].Status != events.StatusStored:
			p.Fatalf("rename: got %+v, want stored", a)
		}
		o := p.want(events.OpGet, request("m1"), events.StatusFound, "")
		n, err := strconv.Atoi(string(o.Winner.Value))
		if err != nil {
			p.Error(err)
		}
		moved += n
	}

	for {
		select {
		case n := <-done:
			take()
			if certain && (moved < n || moved > n+unknown) {
				p.Errorf("%d adds succeeded and %d are unknown, but %d were moved", n, unknown, moved)
			}
			return
		default:
			take()
		}
	}
}
