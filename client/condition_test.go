package client_test

import (
	"errors"
	"fmt"
	"math"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"dht/client"
	"dht/events"
	"dht/nodes/nodetest/needs"
)

// checkConditions checks conditional puts and deletes through cl.
func checkConditions(t *testing.T, cl *client.Client) {
	key := []byte("conditional")
	put := func(value string, opts ...client.Option) (client.Result, error) {
		return cl.Put(t.Context(), key, []byte(value), opts...)
	}
	wantUnmet := func(what string, r client.Result, err error, before events.Version) {
		t.Helper()
		if !errors.Is(err, events.ErrRefused) || !errors.Is(err, events.ErrConditionFailed) || errors.Is(err, events.ErrPermission) ||
			r.Status != events.StatusUnchanged || r.Before != before {
			t.Errorf("%s: %v, %+v; before should be %v", what, err, r, before)
		}
	}
	wantStatus := func(what string, r client.Result, err error, status events.Status) events.Version {
		t.Helper()
		if err != nil || r.Status != status {
			t.Fatalf("%s: %v, %s", what, err, r.Status)
		}
		return r.Version
	}
	none := events.Version{}
	r, err := put("x", client.IfPresent())
	wantUnmet("replace a missing key", r, err, none)
	r, err = put("x", client.IfVersion(events.NewClock(time.Now).Next()))
	wantUnmet("put over a version that is not there", r, err, none)
	r, err = cl.Delete(t.Context(), key, client.IfPresent())
	wantUnmet("delete a missing key if present", r, err, none)

	r, err = put("one", client.IfAbsent(), client.TTL(time.Hour), client.AllAnswers())
	first := wantStatus("create a missing key", r, err, events.StatusStored)
	r, err = put("x", client.IfAbsent())
	wantUnmet("create an existing key", r, err, first)
	r, err = put("two", client.IfVersion(first))
	second := wantStatus("put over the version seen", r, err, events.StatusStored)
	r, err = put("x", client.IfVersion(first))
	wantUnmet("put over an older version", r, err, second)
	r, err = cl.Delete(t.Context(), key, client.IfVersion(first))
	wantUnmet("delete an older version", r, err, second)
	got, err := cl.Get(t.Context(), key)
	if err != nil || string(got.Value) != "two" || got.Version != second || got.Expires != 0 {
		t.Errorf("the current value is %q, version %v, expiry %d: %v", got.Value, got.Version, got.Expires, err)
	}
	r, err = put("three", client.IfPresent())
	third := wantStatus("replace an existing key", r, err, events.StatusStored)
	r, err = cl.Delete(t.Context(), key, client.IfAbsent())
	wantUnmet("delete an existing key if absent", r, err, third)
	r, err = cl.Delete(t.Context(), key, client.IfVersion(third))
	wantStatus("delete the version seen", r, err, events.StatusDeleted)
	r, err = cl.Delete(t.Context(), key, client.IfAbsent())
	wantStatus("delete a missing key if absent", r, err, events.StatusAbsent)
}

// checkAdd checks Add through cl.
func checkAdd(t *testing.T, cl *client.Client) {
	key := []byte("number")
	if sum, r, err := cl.Add(t.Context(), key, 5); sum != 5 || err != nil || r.Version.IsZero() {
		t.Errorf("5 added to nothing is %d, %v: %+v; want 5", sum, err, r)
	}
	if sum, _, err := cl.Add(t.Context(), key, -7, client.IfPresent()); sum != -2 || err != nil {
		t.Errorf("5 - 7 is %d, %v; want -2", sum, err)
	}
	_, r, err := cl.Add(t.Context(), key, 1, client.IfAbsent())
	if !errors.Is(err, events.ErrRefused) || r.Status != events.StatusUnchanged {
		t.Errorf("Add with IfAbsent on an existing key: %v, %+v", err, r)
	}
	if _, _, err := cl.Add(t.Context(), key, math.MinInt64); !errors.Is(err, events.ErrNotNumber) {
		t.Errorf("an overflow is %v, want not-number", err)
	}
	if _, err := cl.Put(t.Context(), key, []byte("many")); err != nil {
		t.Fatal(err)
	}
	if _, _, err := cl.Add(t.Context(), key, 1); !errors.Is(err, events.ErrNotNumber) {
		t.Errorf("Add to a value that is not a number: %v", err)
	}
}

func TestClient_Conditions(t *testing.T) {
	if testing.Short() {
		t.Skip("slow")
	}
	t.Parallel()
	for _, copies := range []events.Copies{1, 2, 3} {
		t.Run(fmt.Sprintf("bus, copies = %s", copies), func(t *testing.T) {
			c := newCluster(t, example(1, copies))
			cl := c.client()
			c.awaitReady(cl)
			checkConditions(t, cl)
			checkAdd(t, cl)
		})
		t.Run(fmt.Sprintf("TCP, copies = %s", copies), func(t *testing.T) {
			cl := newOverTCP(t, example(1, copies)).client("linux", client.Options{Timeout: needs.Patience})
			checkConditions(t, cl)
			checkAdd(t, cl)
		})
	}
}

// Of several concurrent puts that are conditional on the same version, exactly one succeeds.
func TestClient_ConditionsAreAtomic(t *testing.T) {
	if testing.Short() {
		t.Skip("slow")
	}
	t.Parallel()
	for _, copies := range []events.Copies{1, 3} {
		t.Run(fmt.Sprint("copies = ", copies),
			func(t *testing.T) { checkOneWinner(t, newCluster(t, example(1, copies))) })
	}
}

func checkOneWinner(t *testing.T, c *cluster) {
	cl := c.client()
	c.awaitReady(cl)
	key := []byte("contended")
	r, err := cl.Put(t.Context(), key, []byte("0"))
	if err != nil {
		t.Fatal(err)
	}
	for round := range 10 {
		var wait sync.WaitGroup
		var won atomic.Int64
		seen, winner := r.Version, make(chan client.Result, 8)
		for i := range 8 {
			wait.Go(func() {
				switch r, err := cl.Put(t.Context(), key, []byte(fmt.Sprint(i)), client.IfVersion(seen)); {
				case err == nil:
					won.Add(1)
					winner <- r
				case r.Status != events.StatusUnchanged:
					t.Error(err)
				}
			})
		}
		wait.Wait()
		if won.Load() != 1 {
			t.Fatalf("round %d has %d winners, want 1", round, won.Load())
		}
		r = <-winner
	}
}

// After a change of rules, a condition also takes account of the value on the earlier owner.
func TestClient_ConditionsAfterNewRules(t *testing.T) {
	if testing.Short() {
		t.Skip("slow")
	}
	t.Parallel()
	clusterMap := example(1, 1)
	c := newCluster(t, clusterMap)
	cl := c.client()
	held, gone := c.keyOf("linux", 1), c.keyOf("linux", 2)
	first := c.put(cl, held, "old").Version
	c.put(cl, gone, "old")
	if _, err := cl.Delete(t.Context(), []byte(gone)); err != nil {
		t.Fatal(err)
	}
	clusterMap = example(2, 1)
	clusterMap.Nodes[0].Rule, clusterMap.Nodes[1].Rule = `prefix "nothing"`, "md5 % 2 == 0"
	c.restart(clusterMap)
	cl = c.client()
	c.awaitReady(cl)
	if r, err := cl.Put(t.Context(), []byte(held), nil, client.IfAbsent()); r.Status != events.StatusUnchanged || r.Before != first {
		t.Errorf("IfAbsent on a key of the earlier owner: %v, %+v; want unchanged", err, r)
	}
	if _, err := cl.Put(t.Context(), []byte(held), []byte("new"), client.IfVersion(first)); err != nil {
		t.Errorf("put over the version seen: %v", err)
	}
	if got := c.get(cl, held); got != "new" {
		t.Errorf("the current value is %q, want new", got)
	}
	if _, err := cl.Put(t.Context(), []byte(gone), []byte("new"), client.IfAbsent()); err != nil {
		t.Errorf("IfAbsent on a deleted key: %v", err)
	}
}

// At every-match, a conditional write to a key with several owners cannot be atomic. It is refused and writes nothing.
func TestClient_ConditionsAtEveryMatch(t *testing.T) {
	if testing.Short() {
		t.Skip("slow")
	}
	t.Parallel()
	clusterMap := example(1, events.EveryMatch)
	clusterMap.Nodes[0].Rule, clusterMap.Nodes[1].Rule = `prefix "k"`, `prefix "ke"`
	c := newCluster(t, clusterMap)
	cl := c.client()
	c.awaitReady(cl)
	if r, err := cl.Put(t.Context(), []byte("key"), nil, client.IfAbsent()); !errors.Is(err, events.ErrRefused) || r.Status != events.StatusError {
		t.Errorf("got %v, %+v; want refused", err, r)
	}
	if _, err := cl.Get(t.Context(), []byte("key")); !errors.Is(err, events.ErrNotFound) {
		t.Errorf("get after the refused put: %v, want not-found", err)
	}
}

// A conditional write is not resent, because the second attempt would see the effect of the first.
func TestClient_ConditionsAreNotSentAgain(t *testing.T) {
	if testing.Short() {
		t.Skip("slow")
	}
	t.Parallel()
	c := newClusterOn(t, example(1, 1), standalone(t).URL())
	observer := c.connect()
	received, err := observer.SubscribeSync("dht.update")
	if err := errors.Join(err, observer.Flush()); err != nil {
		t.Fatal(err)
	}
	cl := c.client(func(o *client.Options) { o.Timeout, o.Route = client.DefaultTimeout, client.RouteBroadcast })
	key := []byte(c.keyOf("mac", 1))
	if _, err := cl.Get(t.Context(), key); !errors.Is(err, events.ErrNotFound) {
		t.Fatal(err)
	}
	c.silence(observer, "mac", func() error {
		_, err := cl.Put(t.Context(), key, nil, client.IfAbsent())
		return err
	})
	if _, err := received.NextMsg(time.Minute); err != nil { // on a busy machine it may arrive after Put returns
		t.Fatalf("it was not sent: %v", err)
	}
	if err := observer.Flush(); err != nil {
		t.Fatal(err)
	}
	if n, _, _ := received.Pending(); n != 0 {
		t.Errorf("it was sent %d times, want 1", 1+n)
	}
}
