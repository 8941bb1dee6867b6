package client_test

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"dht/client"
	"dht/events"
	"dht/nodes/nodetest"
	"dht/nodes/nodetest/needs"
)

const crowdSize = 40

// crowd is a transport with one node, linux, that answers puts when so many have
// come, refuses the key "bad", and says nothing about "silent".
type crowd struct {
	scripted
	together sync.WaitGroup
	asked    atomic.Int32
	mu       sync.Mutex
	stored   int
}

func (s *crowd) Ask(ctx context.Context, to string, m client.Message, take func([]byte) bool) (int, error) {
	if m.Op == events.OpInfo {
		return s.scripted.Ask(ctx, to, m, take)
	}
	if s.asked.Add(1) <= crowdSize { // later ones are retries
		s.together.Done()
	}
	s.together.Wait()
	reqs, err := events.DecodeRequests(m.Text())
	if err != nil {
		return 0, err
	}
	a := events.Answer{Node: "linux", Status: events.StatusStored, Owner: 1, Version: reqs[0].Version}
	switch string(reqs[0].Key) {
	case "silent":
		return 1, nil
	case "bad":
		a = events.Answer{Node: "linux", Status: events.StatusError, Owner: 1, Code: events.ErrReadOnly}
	default:
		s.mu.Lock()
		s.stored++
		s.mu.Unlock()
	}
	take(events.AppendAnswers(nil, a))
	return 1, nil
}

// TestClient_LoadCountsWhatIsIn fails one of many puts that are under way at
// once: the others go in, and are counted.
func TestClient_LoadCountsWhatIsIn(t *testing.T) {
	synctest.Test(t, loadCountsWhatIsIn)
}

func loadCountsWhatIsIn(t *testing.T) {
	const atOnce = crowdSize
	for names, want := range map[string]string{"bad": "readonly", "bad silent": "; 1 more may or may not have been stored", "silent": "; 1 more may or may not have been stored"} {
		s := &crowd{}
		s.together.Add(atOnce)
		odd := strings.Fields(names)
		steps := 0
		cl := opened(t, s, client.Options{Unshared: true})
		loaded, err := cl.Load(t.Context(), numbered(atOnce, odd), func() { steps++ })
		if loaded != atOnce-len(odd) || loaded != s.stored || steps != loaded {
			t.Errorf("%s: %d are loaded, %d steps; the node stored %d", names, loaded, steps, s.stored)
		}
		if err == nil || want != "readonly" && !strings.HasSuffix(err.Error(), want) || want == "readonly" && (!errors.Is(err, events.ErrReadOnly) || strings.Contains(err.Error(), "more")) {
			t.Errorf("%s: %v, want %s", names, err, want)
		}
	}
}

// Items of one key are put in their order, however many are under way.
func TestClient_LoadKeepsOrder(t *testing.T) {
	if testing.Short() {
		t.Skip("takes long")
	}
	t.Parallel()
	c := newCluster(t, example(1, 1))
	cl := c.client()
	c.eachUp(cl)
	items, keys := needs.Many(10_000), 700
	last := map[string]string{}
	n, err := cl.Load(t.Context(), func(yield func(client.Item, error) bool) {
		for i := range items {
			key, value := fmt.Sprint("k", i*i%keys), fmt.Sprint(i)
			last[key] = value
			if !yield(client.Item{Key: []byte(key), Value: []byte(value)}, nil) {
				return
			}
		}
	}, func() {})
	if n != items || err != nil {
		t.Fatalf("%d of %d are loaded, %v", n, items, err)
	}
	for key, want := range last {
		if got := c.get(cl, key); got != want {
			t.Errorf("%s is %q, the last one was %q", key, got, want)
		}
	}
}

// underWay notes how many puts, and bytes of values, nodes have before them.
type underWay struct {
	*inProcess
	mu                         sync.Mutex
	puts, most, bytes, maxSize int
}

func (u *underWay) Ask(ctx context.Context, to string, m client.Message, take func([]byte) bool) (int, error) {
	if m.Op == events.OpPut {
		reqs, err := events.DecodeRequests(m.Text())
		if err != nil {
			return 0, err
		}
		size := len(reqs) * len(reqs[0].Value)
		u.count(len(reqs), size)
		defer u.count(-len(reqs), -size)
		time.Sleep(100 * time.Millisecond) // of virtual time: more is read meanwhile
	}
	return u.inProcess.Ask(ctx, to, m, take)
}

func (u *underWay) count(puts, size int) {
	u.mu.Lock()
	defer u.mu.Unlock()
	u.puts, u.bytes = u.puts+puts, u.bytes+size
	u.most, u.maxSize = max(u.most, u.puts), max(u.maxSize, u.bytes)
}

// However much there is to load, nodes get no more at once than they can store before a put's time is over.
func TestClient_LoadIsBounded(t *testing.T) {
	needs.Speed(t)
	for _, size := range []int{10, 4000} {
		synctest.Test(t, func(t *testing.T) {
			bus := &underWay{inProcess: &inProcess{Cluster: nodetest.NewCluster(t, nodetest.Three(1, 1))}}
			cl := client.New(bus, client.Options{})
			defer cl.Close()
			const items = 5000
			n, err := cl.Load(t.Context(), func(yield func(client.Item, error) bool) {
				for i := range items {
					if !yield(client.Item{Key: fmt.Append(nil, "l", i), Value: make([]byte, size)}, nil) {
						return
					}
				}
			}, func() {})
			if n != items || err != nil {
				t.Errorf("values of %d bytes: %d of %d are loaded, %v", size, n, items, err)
			}
			_ = cl.Close() // waits for what is under way
			if bus.most > 4*events.MaxEntries || bus.maxSize > 2<<20+size {
				t.Errorf("values of %d bytes: %d puts of %d bytes were under way at once", size, bus.most, bus.maxSize)
			}
		})
	}
}

// numbered are n items, the first of them called as odd says.
func numbered(n int, odd []string) iter.Seq2[client.Item, error] {
	return func(yield func(client.Item, error) bool) {
		for i := range n {
			key := fmt.Sprint("key ", i)
			if i < len(odd) {
				key = odd[i]
			}
			if !yield(client.Item{Key: []byte(key)}, nil) {
				return
			}
		}
	}
}

// Of several loads that race to create the same keys, exactly one stores each key.
func TestClient_LoadMissingIsConditional(t *testing.T) {
	t.Parallel()
	const loads, keys = 3, 20
	c := newCluster(t, example(1, 3))
	cl := c.client()
	c.eachUp(cl)
	var wg sync.WaitGroup
	var stored atomic.Int64
	for range loads {
		wg.Go(func() {
			loaded, err := cl.LoadMissing(t.Context(), func(yield func(client.Item, error) bool) {
				for i := range keys {
					if !yield(client.Item{Key: fmt.Append(nil, i)}, nil) {
						return
					}
				}
			}, func() {})
			if err != nil || loaded.Keys+loaded.Kept != keys {
				t.Errorf("%+v, %v", loaded, err)
			}
			stored.Add(int64(loaded.Keys))
		})
	}
	wg.Wait()
	if stored.Load() > keys { // fewer if an outcome was unknown
		t.Errorf("%d writes to %d keys", stored.Load(), keys)
	}
	for i := range keys {
		if _, err := cl.Get(t.Context(), fmt.Append(nil, i)); err != nil {
			t.Error(i, err)
		}
	}
}
