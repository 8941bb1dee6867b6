package client_test

import (
	"errors"
	"net"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"dht/client"
	"dht/events"
	"dht/nodes/nodetest/needs"
	"dht/nodes/placement"
	"dht/nodes/tcp/mux"
	"dht/nodes/tcp/resp"
)

// scriptedOwner stands in for a node on one TCP connection of a client. If it is asked for the outcome of a get, it
// returns the value "outcome". If it is asked for its own record, it returns record.
type scriptedOwner struct {
	name   string
	record atomic.Pointer[events.Answer] // nil makes the owner ignore all requests, also pings
	asked  atomic.Int64                  // requests for its own record

	// What it does instead of returning its own record.
	stalls, hangsUp atomic.Bool

	cutOff atomic.Bool // it reaches no other owner, and so cannot return an outcome
}

// serve answers requests until wire is closed.
func (o *scriptedOwner) serve(t *testing.T, wire net.Conn) {
	in := resp.NewReader(wire, resp.Limits{Args: 8, Bulk: 1 << 10, Command: 1 << 10})
	for {
		args, complete, err := in.Next()
		if err == nil && !complete {
			err = in.Fill()
		}
		if err != nil {
			return
		}
		if !complete {
			continue
		}

		number, request, err := mux.ParseRequest(args)
		if err != nil {
			t.Error(err)
			return
		}

		asked := o.asked.Load()
		reply, replies := o.answer(t, request)
		switch wantsRecord := o.asked.Load() > asked; {
		case wantsRecord && o.hangsUp.Load():
			_ = wire.Close()
		case wantsRecord && o.stalls.Load():
		case replies:
			_, _ = wire.Write(mux.AppendReply(nil, number, reply))
		}
	}
}

func (o *scriptedOwner) answer(t *testing.T, request mux.Request) (reply []byte, replies bool) {
	record := o.record.Load()
	if request.Op == mux.OpPing {
		return nil, record != nil
	}

	var r events.Request
	if _, err := events.NextRequest(request.Message, &r); err != nil {
		t.Error(err)
	}
	if !r.Outcome {
		o.asked.Add(1)
	}
	if record == nil {
		return nil, false
	}

	a := *record
	switch {
	case r.Outcome && o.cutOff.Load():
		a = events.Answer{Status: events.StatusError, Code: events.ErrOwnerOffline}
	case r.Outcome:
		a = events.Answer{Status: events.StatusFound, Value: []byte("outcome")}
	case r.Head:
		a.Value = nil
	}
	a.Node = o.name
	return events.AppendAnswers(nil, a), true
}

// withScriptedOwners returns a client of a real cluster whose TCP connections lead to scripted owners instead, and the
// owners of the key "k" in their order.
func withScriptedOwners(t *testing.T) (*client.Client, []*scriptedOwner) {
	return withScriptedOwnersOf(t, example(1, 3))
}

func withScriptedOwnersOf(t *testing.T, layout events.Cluster) (*client.Client, []*scriptedOwner) {
	c := newClusterWithTCP(t, layout)
	cl := c.client()
	c.awaitReady(cl)
	m, err := placement.New(c.clusterMap)
	if err != nil {
		t.Fatal(err)
	}

	// Connect to all nodes first. A scripted owner is silent until the test gives it a record, so a put would wait for
	// it, and the unanswered ping would end its connection.
	names := m.Names(m.Owners([]byte("k"), nil))
	for _, name := range names {
		c.until(func() bool {
			// The put only makes the client dial. At every-match, an owner that stalls leaves its outcome unknown.
			_, err := cl.Put(t.Context(), []byte(c.keyOf(name, 0)), []byte("v"))
			if err != nil && !errors.Is(err, events.ErrUnknown) {
				t.Fatal(err)
			}
			return err == nil && cl.HasTCPTo(name)
		}, "the client does not connect to "+name)
	}

	var owners []*scriptedOwner
	var running sync.WaitGroup
	t.Cleanup(running.Wait)
	for _, name := range names {
		owner := &scriptedOwner{name: name}
		owners = append(owners, owner)
		near, far := net.Pipe()
		t.Cleanup(func() { far.Close() })
		redirected := make(chan struct{})
		running.Go(func() { owner.serve(t, far) })
		running.Go(func() { cl.RedirectTCP(name, near, func() { close(redirected) }) })
		<-redirected
	}
	return cl, owners
}

// read returns the value of the key "k", or the text of the error.
func read(t *testing.T, cl *client.Client, opts ...client.Option) string {
	got, err := cl.Get(t.Context(), []byte("k"), opts...)
	if err != nil {
		return err.Error()
	}
	return string(got.Value)
}

// The client returns the first owner's record only if a quorum holds it, and nothing can change it. In every other
// case a node completes the get.
func TestQuorumRead_ReturnsOnlySettledRecords(t *testing.T) {
	t.Parallel()
	cl, owners := withScriptedOwners(t)
	clock := events.NewClock(time.Now)
	older, newer := clock.Next(), clock.Next()

	found := events.Answer{Status: events.StatusFound, Version: older, Value: []byte("own")}
	replaced := events.Answer{Status: events.StatusFound, Version: newer, Value: []byte("newer")}
	rewritten := events.Answer{Status: events.StatusFound, Version: older, Ballot: newer, Value: []byte("own")}
	moving := events.Answer{Status: events.StatusFound, Version: older, Value: []byte("own"), AlsoAsk: []string{"mac"}}
	expired := events.Answer{Status: events.StatusDeleted, Version: older, Expires: 1}
	tombstone := events.Answer{Status: events.StatusDeleted, Version: older}
	absent := events.Answer{Status: events.StatusAbsent}
	locked := events.Answer{Status: events.StatusError, Code: events.ErrBusy, Version: older}
	notFound := events.ErrNotFound.Error()

	for _, test := range []struct {
		name           string
		first, witness events.Answer
		want           string
	}{
		{"same value", found, found, "own"},
		{"same tombstone", tombstone, tombstone, notFound},
		{"absent", absent, absent, notFound},
		{"first is behind", found, replaced, "outcome"},
		{"witness is behind", replaced, found, "outcome"},
		{"first lacks it", absent, found, "outcome"},
		{"other ballot", found, rewritten, "outcome"},
		{"moving to first", moving, found, "outcome"},
		{"moving to witness", found, moving, "outcome"},
		{"expired at witness", found, expired, "outcome"},
		{"expired and replaced at witness", found, tombstone, "outcome"},
		{"expired at both", expired, expired, "outcome"},
		{"locked at witness", found, locked, "outcome"},
		{"locked at both", locked, locked, "outcome"},
	} {
		owners[0].record.Store(&test.first)
		owners[1].record.Store(&test.witness)
		owners[2].record.Store(&test.witness)

		// On a busy machine a witness may be too slow, and then the outcome is requested whatever the records are.
		needs.Until(t, test.name+": the owners' records are not used", func() bool {
			before := owners[0].asked.Load()
			got := read(t, cl)
			if got != test.want && got != "outcome" {
				t.Fatalf("%s: got %q, want %q", test.name, got, test.want)
			}
			return got == test.want && owners[0].asked.Load() > before
		})
	}
}

// At level all, every owner is a witness. At level one there is none.
func TestQuorumRead_Levels(t *testing.T) {
	t.Parallel()
	cl, owners := withScriptedOwners(t)
	found := events.Answer{Status: events.StatusFound, Version: events.NewClock(time.Now).Next(), Value: []byte("own")}
	for _, owner := range owners {
		owner.record.Store(&found)
	}
	needs.Until(t, "the records are not used", func() bool { return read(t, cl, client.Level(events.LevelAll)) == "own" })

	owners[2].record.Store(&events.Answer{Status: events.StatusAbsent})
	for _, level := range []events.Level{events.LevelAll, events.LevelOne} {
		if got := read(t, cl, client.Level(level)); got != "outcome" {
			t.Errorf("level %s: got %q, want the outcome from a node", level, got)
		}
	}
}

// With every-match the owners are independent, so a majority that agrees may still lack the newest value.
func TestQuorumRead_NotAtEveryMatch(t *testing.T) {
	t.Parallel()
	layout := example(1, events.EveryMatch)
	for i, rule := range []string{"md5 % 2 == 1", "sha1 % 2 == 0", `prefix "k"`} { // all match "k"
		layout.Nodes[i].Rule = rule
	}
	layout.Nodes = append(layout.Nodes, events.Member{Name: "rest", Rule: "otherwise"})
	cl, owners := withScriptedOwnersOf(t, layout)
	clock := events.NewClock(time.Now)
	older := events.Answer{Status: events.StatusFound, Version: clock.Next(), Value: []byte("older")}
	owners[0].record.Store(&older)
	owners[1].record.Store(&older)
	owners[2].record.Store(&events.Answer{Status: events.StatusFound, Version: clock.Next(), Value: []byte("newer")})

	needs.Until(t, "the third owner is not asked", func() bool { return read(t, cl) != "older" })
}

// A witness that does not answer costs one repeated get. Another owner then takes its place.
func TestQuorumRead_SilentWitness(t *testing.T) {
	t.Parallel()
	cl, owners := withScriptedOwners(t)
	found := events.Answer{Status: events.StatusFound, Version: events.NewClock(time.Now).Next(), Value: []byte("own")}
	owners[0].record.Store(&found)
	owners[2].record.Store(&found)

	needs.Until(t, "the silent owner is not pinged", func() bool {
		if got := read(t, cl); got != "outcome" && got != "own" {
			t.Fatalf("got %q, want a value", got)
		}
		return cl.IsPinging(owners[1].name)
	})
	asked := owners[1].asked.Load()
	needs.Until(t, "no other owner becomes the witness", func() bool { return read(t, cl) == "own" })
	if more := owners[1].asked.Load() - asked; more > 1 { // the first request may have been counted late
		t.Errorf("the silent owner got %d more requests", more)
	}
}

// If the first owner is slow, the get goes to another node too. No witness confirms that node's answer, so it must be
// the outcome, and not the node's own record.
func TestQuorumRead_HedgedGetAsksForTheOutcome(t *testing.T) {
	t.Parallel()
	cl, owners := withScriptedOwners(t)
	stale := events.Answer{Status: events.StatusFound, Version: events.NewClock(time.Now).Next(), Value: []byte("own")}
	for _, owner := range owners {
		owner.record.Store(&stale)
	}
	owners[0].stalls.Store(true)

	needs.Until(t, "the first owner is not asked for its record", func() bool {
		if got := read(t, cl); got == "own" {
			t.Fatal("the get has returned the record of a single owner")
		}
		return owners[0].asked.Load() > 0
	})
}

// A witness whose connection breaks has confirmed nothing.
func TestQuorumRead_WitnessHangsUp(t *testing.T) {
	t.Parallel()
	cl, owners := withScriptedOwners(t)
	stale := events.Answer{Status: events.StatusFound, Version: events.NewClock(time.Now).Next(), Value: []byte("own")}
	for i, owner := range owners {
		owner.record.Store(&stale)
		owner.hangsUp.Store(i > 0)
	}

	needs.Until(t, "no witness is asked", func() bool {
		if got := read(t, cl); got == "own" {
			t.Fatal("the get has returned the record of a single owner")
		}
		return owners[1].asked.Load()+owners[2].asked.Load() > 0
	})
}

// No get returns less than a write or a get that completed before it, also while an owner stops.
func TestQuorumRead_NeverGoesBack(t *testing.T) {
	t.Parallel()
	c := newClusterWithTCP(t, example(1, 3))
	cl := c.client()
	c.awaitReady(cl)
	key := []byte(c.keyOf("mac", 0))
	c.put(cl, string(key), "0")

	var mu sync.Mutex
	var newest int64
	observe := func(n int64) int64 {
		mu.Lock()
		defer mu.Unlock()
		newest = max(newest, n)
		return newest
	}

	var done atomic.Bool
	var readers sync.WaitGroup
	defer readers.Wait()
	defer done.Store(true)
	for range 4 {
		readers.Go(func() {
			for !done.Load() {
				least := observe(0)
				got, err := cl.Get(t.Context(), key)
				n, _ := strconv.ParseInt(string(got.Value), 10, 64)
				if err != nil || n < least {
					t.Errorf("got %d, %v; want at least %d", n, err, least)
					return
				}
				observe(n)
			}
		})
	}

	for i := range 200 {
		if i == 150 {
			c.kill("mac")
		}
		if n, _, err := cl.Add(t.Context(), key, 1); err == nil {
			observe(n)
		}
	}
}
