package client_test

import (
	"context"
	"errors"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"dht/client"
	"dht/events"
	"dht/nodes/placement"
)

// oneSilent leads to three nodes, of which one says nothing any more.
type oneSilent struct {
	law    *placement.Map
	silent string
	heard  atomic.Bool // it says who it is, until the first write
	asked  []string    // coordinators
}

func (o *oneSilent) Ask(ctx context.Context, _ string, m client.Message, take func([]byte) bool) (int, error) {
	if m.Op == events.OpInfo {
		for _, name := range o.law.Names(nil) {
			info := events.Info{Node: name, Map: o.law.ID(), Time: time.Now().UnixMilli(), Cluster: o.law.Cluster()}
			message, err := events.EncodeInfo(info)
			if err != nil || (name != o.silent || o.heard.Load()) && take(message) {
				return 1, err
			}
		}
		return 1, nil
	}
	reqs, err := events.DecodeRequestsOf(m.Op, m.Text())
	if err != nil {
		return 0, err
	}
	o.heard.Store(false)
	to := reqs[0].To
	if o.asked = append(o.asked, to); to == o.silent {
		<-ctx.Done()
	} else {
		take(events.AppendAnswers(nil, events.Answer{Node: to, Status: events.StatusStored, Owner: 1, Map: o.law.ID()}))
	}
	return 1, nil
}

func (o *oneSilent) MaxMessage() int { return 1 << 20 }
func (o *oneSilent) Close() error    { return nil }

// A coordinator that goes down costs a client one write of unknown outcome: the next one
// names another.
func TestClient_SilentCoordinatorIsAskedOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		law, err := placement.New(example(1, 3))
		if err != nil {
			t.Fatal(err)
		}
		owners := law.Names(law.Owners([]byte("k"), nil))
		o := &oneSilent{law: law, silent: owners[0]}
		o.heard.Store(true)
		cl := client.New(o, client.Options{})
		defer cl.Close()
		_, first := cl.Put(t.Context(), []byte("k"), nil)
		_, second := cl.Put(t.Context(), []byte("k"), nil)
		if !errors.Is(first, events.ErrUnknown) || second != nil || !slices.Equal(o.asked, owners[:2]) {
			t.Errorf("%v, then %v; asked were %v of %v", first, second, o.asked, owners)
		}
	})
}

// A new client, such as dht put, names no coordinator that it has not heard.
func TestClient_FrozenCoordinatorIsNotAsked(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		law, err := placement.New(example(1, 3))
		if err != nil {
			t.Fatal(err)
		}
		owners := law.Names(law.Owners([]byte("k"), nil))
		o := &oneSilent{law: law, silent: owners[0]}
		cl := client.New(o, client.Options{Route: client.RouteBroadcast})
		defer cl.Close()
		if _, err := cl.Put(t.Context(), []byte("k"), nil); err != nil || !slices.Equal(o.asked, owners[1:2]) {
			t.Errorf("%v; asked were %v of %v", err, o.asked, owners)
		}
	})
}

// lateOwner leads to three nodes, of which the owner answers a get long after the others.
type lateOwner struct {
	oneSilent
	owner string
}

func (o *lateOwner) Ask(ctx context.Context, to string, m client.Message, take func([]byte) bool) (int, error) {
	if m.Op == events.OpInfo {
		return o.oneSilent.Ask(ctx, to, m, take)
	}
	for _, name := range o.law.Names(nil) {
		if name != o.owner {
			take(events.AppendAnswers(nil, events.Answer{Node: name, Status: events.StatusNotStored, Map: o.law.ID()}))
		}
	}
	select {
	case <-time.After(300 * time.Millisecond):
		take(events.AppendAnswers(nil, events.Answer{Node: o.owner, Status: events.StatusFound, Value: []byte("v"),
			Owner: 1, Map: o.law.ID()}))
	case <-ctx.Done():
	}
	return 1, nil
}

// An owner that is late, as all are on a busy machine, is not offline.
func TestClient_LateOwnerIsWaitedFor(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		law, err := placement.New(example(1, 1))
		if err != nil {
			t.Fatal(err)
		}
		key := []byte("k")
		bus := &lateOwner{oneSilent: oneSilent{law: law}, owner: law.Names(law.Owners(key, nil))[0]}
		cl := client.New(bus, client.Options{})
		defer cl.Close()
		if _, err := cl.Get(t.Context(), key); err != nil {
			t.Fatal(err)
		}
		defer cl.Doubt(bus.owner)()
		time.Sleep(100 * time.Millisecond) // of virtual time
		if got, err := cl.Get(t.Context(), key); err != nil || string(got.Value) != "v" {
			t.Errorf("%q, %v", got.Value, err)
		}
	})
}
