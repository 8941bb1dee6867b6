package client_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"dht/client"
	"dht/events"
	"dht/nodes/nodetest"
	"dht/nodes/replica"
)

// These tests cover the values that a dump takes from the listing, which it does from its second page on.

const (
	listedKeys = 2200
	lateKey    = "l2100"
)

// countingBus counts the keys of a client's gets.
type countingBus struct {
	*inProcess
	noValues bool          // listings have no values, so that a dump fetches each
	delay    time.Duration // of each page
	fetched  atomic.Int32
}

func (b *countingBus) Ask(ctx context.Context, to string, m client.Message, take func([]byte) bool) (int, error) {
	text := m.Text()
	if reqs, _ := events.DecodeRequestsOf(m.Op, text); m.Op == events.OpGet {
		b.fetched.Add(int32(len(reqs)))
	}
	if m.Op == events.OpKeys {
		time.Sleep(b.delay)
	}
	if b.noValues {
		m.Text = func() []byte { return bytes.Replace(text, []byte(`"x-inline"`), []byte(`"x-unknown"`), 1) }
	}
	return b.inProcess.Ask(ctx, to, m, take)
}

// damagedStore cannot read the value of lateKey.
type damagedStore struct{ replica.Store }

func (s damagedStore) Get(key []byte) (events.Record, error) {
	r, err := s.Store.Get(key)
	if string(key) == lateKey {
		return events.Record{}, events.ErrCorrupt
	}
	return r, err
}

func (s damagedStore) GetAll(keys [][]byte, take func(i, size int) bool, each func(int, events.Record, error)) {
	s.Store.GetAll(keys, take, func(i int, r events.Record, err error) {
		if string(keys[i]) == lateKey {
			each(i, events.Record{}, events.ErrCorrupt)
			return
		}
		each(i, r, err)
	})
}

// storeOn stores a record on the named nodes, and on no other.
func storeOn(t *testing.T, c *nodetest.Cluster, r events.Record, names ...string) {
	for _, name := range names {
		done := make(chan error, 1)
		write := events.Change{Key: r.Key, Decide: func(events.Record) (events.Record, bool) { return r, true }}
		c.Nodes[name].Store.Apply([]events.Change{write}, func(err error) { done <- err })
		if err := <-done; err != nil {
			t.Fatal(err)
		}
	}
}

// A dump has the same items in the same order, whether the values come with the listing or are fetched.
func TestClient_DumpTakesValuesFromTheListing(t *testing.T) {
	t.Parallel()
	for name, tt := range map[string]struct {
		copies events.Copies
		change func(*nodetest.Cluster, *events.Record) // of lateKey, before it is stored
		want   int                                     // items
		err    error
	}{
		"one copy":     {1, nil, listedKeys, nil},
		"three copies": {3, nil, listedKeys, nil},
		"empty":        {1, func(_ *nodetest.Cluster, r *events.Record) { r.Value = nil }, listedKeys, nil},
		"long": {1, func(_ *nodetest.Cluster, r *events.Record) {
			r.Value = make([]byte, events.MaxInline+1)
		}, listedKeys, nil},
		"with a TTL": {1, func(c *nodetest.Cluster, r *events.Record) {
			r.Expires = c.Now().Add(time.Hour).UnixMilli()
		}, listedKeys, nil},
		"expired": {3, func(c *nodetest.Cluster, r *events.Record) {
			r.Expires = c.Now().Add(-time.Second).UnixMilli()
		}, listedKeys - 1, nil},
		"damaged": {1, func(c *nodetest.Cluster, _ *events.Record) {
			c.Nodes["linux"].Store = damagedStore{c.Nodes["linux"].Store}
		}, listedKeys - 1, events.ErrCorrupt},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := nodetest.NewCluster(t, nodetest.Three(1, tt.copies))
				c.Advance(time.Since(c.Now()))
				clock := events.NewClock(c.Now)
				for i := range listedKeys {
					key := fmt.Appendf(nil, "l%04d", i)
					r := events.Record{Key: key, Value: key, Version: clock.Next()}
					if string(key) == lateKey && tt.change != nil {
						tt.change(c, &r)
					}
					storeOn(t, c, r, c.Map.Names(c.Map.Owners(key, nil))...)
				}

				got, fetched, err := dumpCounting(t, c, new(countingBus))
				if len(got) != tt.want || !errors.Is(err, tt.err) || fetched > listedKeys/2 {
					t.Errorf("got %d items and %v after %d gets", len(got), err, fetched)
				}
				if !slices.IsSortedFunc(got, func(a, b client.Item) int { return bytes.Compare(a.Key, b.Key) }) {
					t.Error("the keys of one node are not sorted")
				}

				want, fetched, err := dumpCounting(t, c, &countingBus{noValues: true})
				if !reflect.DeepEqual(got, want) || !errors.Is(err, tt.err) || fetched < tt.want {
					t.Errorf("listings without values give %d other items and %v after %d gets", len(want), err, fetched)
				}
			})
		})
	}
}

func dumpCounting(t *testing.T, c *nodetest.Cluster, bus *countingBus) (items []client.Item, gets int, failed error) {
	bus.inProcess = &inProcess{Cluster: c}
	for item, err := range newBroadcaster(t, bus, client.Options{}).Dump(t.Context(), "", nil) {
		failed = errors.Join(failed, err)
		if err == nil {
			items = append(items, item)
		}
	}
	return items, int(bus.fetched.Load()), failed
}

// A node that shows that keys are moving may have an outdated value, although its listing is the only one.
func TestClient_DumpFetchesWhileKeysMove(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := nodetest.NewCluster(t, nodetest.Three(1, 1))
		clock := events.NewClock(c.Now)
		for i := range listedKeys {
			key := fmt.Appendf(nil, "x%04d", i)
			storeOn(t, c, events.Record{Key: key, Value: key, Version: clock.Next()}, "android")
		}
		storeOn(t, c, events.Record{Key: []byte("l"), Value: []byte("v"), Version: clock.Next()}, "linux")
		c.Change(nodetest.Swapped(2))

		if got, fetched, _ := dumpCounting(t, c, new(countingBus)); len(got) < listedKeys || fetched < listedKeys {
			t.Errorf("got %d items after %d gets, want a get for each", len(got), fetched)
		}
	})
}

// On a slow link, a page with values might not arrive within the timeout.
func TestClient_DumpFetchesOnASlowLink(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := nodetest.NewCluster(t, nodetest.Three(1, 1))
		clock := events.NewClock(c.Now)
		for i := range listedKeys {
			key := fmt.Appendf(nil, "l%04d", i)
			storeOn(t, c, events.Record{Key: key, Value: key, Version: clock.Next()}, "linux")
		}

		got, fetched, err := dumpCounting(t, c, &countingBus{delay: client.DefaultTimeout / 4})
		if len(got) != listedKeys || fetched != listedKeys || err != nil {
			t.Errorf("got %d items and %v after %d gets, want a get for each", len(got), err, fetched)
		}
	})
}

// tightBus refuses as too large what its functions select. They get the number of gets in the message.
type tightBus struct {
	*inProcess
	refusesMessage func(gets int) bool
	refusesValue   func(gets int, key string) bool
}

func (b tightBus) Ask(ctx context.Context, to string, m client.Message, take func([]byte) bool) (int, error) {
	if m.Op != events.OpGet {
		return b.inProcess.Ask(ctx, to, m, take)
	}
	reqs, _ := events.DecodeRequestsOf(m.Op, m.Text())
	if b.refusesMessage != nil && b.refusesMessage(len(reqs)) {
		return 0, events.ErrTooLarge
	}

	return b.inProcess.Ask(ctx, to, m, func(reply []byte) bool {
		answers, err := events.DecodeAnswers(reply)
		for i, a := range answers {
			if b.refusesValue != nil && b.refusesValue(len(reqs), string(reqs[i].Key)) {
				answers[i] = events.Answer{
					Node: a.Node, Status: events.StatusError, Owner: a.Owner, Code: events.ErrTooLarge, Map: a.Map,
				}
			}
		}
		return err == nil && take(events.AppendAnswers(nil, answers...))
	})
}

// A batch that is split has both values that came with the listing and long ones. Each must stay with its key.
func TestClient_DumpSplitsABatch(t *testing.T) {
	t.Parallel()
	for name, tt := range map[string]struct {
		bus tightBus
		err error // instead of lateKey
	}{
		"message too large": {tightBus{refusesMessage: func(gets int) bool { return gets > 1 }}, nil},
		"value too large beside others": {
			tightBus{refusesValue: func(gets int, key string) bool { return gets > 1 && key == lateKey }}, nil,
		},
		"value too large alone": {
			tightBus{refusesValue: func(_ int, key string) bool { return key == lateKey }}, events.ErrTooLarge,
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := nodetest.NewCluster(t, nodetest.Three(1, 1))
				clock := events.NewClock(c.Now)
				want := make(map[string]string)
				for i := range listedKeys {
					key := fmt.Appendf(nil, "l%04d", i)
					r := events.Record{Key: key, Value: key, Version: clock.Next()}
					if i%10 == 0 {
						r.Value = append(make([]byte, events.MaxInline), key...)
					}
					storeOn(t, c, r, "linux")
					want[string(key)] = string(r.Value)
				}
				if tt.err != nil {
					delete(want, lateKey)
				}

				tt.bus.inProcess = &inProcess{Cluster: c}
				got := make(map[string]string)
				var failed error
				for item, err := range newBroadcaster(t, tt.bus, client.Options{}).Dump(t.Context(), "", nil) {
					failed = errors.Join(failed, err)
					if err == nil {
						got[string(item.Key)] = string(item.Value)
					}
				}
				if !maps.Equal(got, want) || !errors.Is(failed, tt.err) {
					t.Errorf("got %d keys and %v, want %d with their values and %v", len(got), failed, len(want), tt.err)
				}
			})
		})
	}
}
