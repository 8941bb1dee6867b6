//go:build unix

package chaos_test

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"
	"time"

	"dht/client"
	"dht/events"
	"dht/nodes/nodetest/sim"
)

const (
	clients     = 16
	activeKeys  = 3 // keys in use at any time
	maxRequests = 400
	// maxUnknown is the number of unknown outcomes after which a key is replaced. Each may double the work of the
	// linearizability check.
	maxUnknown   = 5
	defaultThink = 10 * time.Millisecond
)

// load generates client requests and records their history.
type load struct {
	t     *testing.T
	begun time.Time
	// coldKeys is the number of keys that are written once and then only read. They get about half of all requests.
	coldKeys int
	// think is a client's longest pause between two requests.
	think time.Duration

	mu      sync.Mutex // guards what follows
	keys    []*key     // all keys so far; the last ones are in use
	history []sim.Operation
	unknown []failure // operations whose outcome is unknown
	refused []failure // operations that certainly had no effect
}

// failure is a failed operation and its error.
type failure struct {
	sim.Operation
	why error
}

type key struct {
	name              string
	requests, unknown int
}

func newLoad(t *testing.T) *load {
	return &load{t: t, begun: time.Now(), think: defaultThink}
}

// worker is one client, which sends one request at a time.
type worker struct {
	*load
	path
	number int
	kinds  []sim.Kind
	seen   map[string]observation // by key
}

// observation is a write whose version a client has seen.
type observation struct {
	version events.Version
	value   int64
}

// workers returns the clients, spread evenly over the three protocols.
func (l *load) workers(d endpoints) (list []*worker) {
	plain := []sim.Kind{sim.Get, sim.Get, sim.Put, sim.Delete, sim.Create}
	// Shared by three workers, whose requests are batched.
	shared := d.client().Share(client.Options{Route: client.RouteAddressed})
	l.t.Cleanup(func() { _ = shared.Close() })
	byVersion := slices.Concat(plain, []sim.Kind{sim.Replace, sim.Create, sim.Release})
	for i := range clients {
		a := &worker{load: l, number: i + 1, seen: map[string]observation{}}
		switch i % 3 {
		case 0:
			a.path, a.kinds = overBus{shared}, append(byVersion, sim.Add)
			if i > 6 {
				a.path = overBus{d.client(i % nodes)}
			}
		case 1:
			web := d.browser()
			l.t.Cleanup(web.CloseIdleConnections)
			a.path, a.kinds = overHTTP{d.credentials, d.httpAddrs, web}, byVersion
		case 2:
			redis := &overTCP{credentials: d.credentials, nodes: d.redis}
			l.t.Cleanup(redis.disconnect)
			a.path, a.kinds = redis, append(plain, sim.Add)
		}
		list = append(list, a)
	}
	return list
}

// run sends requests until ctx is done.
func (a *worker) run(ctx context.Context) {
	for ctx.Err() == nil {
		begun := time.Now()
		if a.coldKeys > 0 && rand.IntN(2) == 0 {
			_ = a.do(coldKey(rand.IntN(a.coldKeys)), sim.Get)
		} else {
			_ = a.do(a.pick(), a.kinds[rand.IntN(len(a.kinds))])
		}
		// Slow replies mean a busy machine. Back off, or the load would starve the repair for minutes.
		pause(ctx, rand.N(a.think)+min(2*time.Since(begun), time.Second))
	}
}

func coldKey(i int) string { return fmt.Sprint("resting-", i) }

// forColdKeys writes or reads this client's share of the cold keys, and retries failures.
func (a *worker) forColdKeys(kind sim.Kind) {
	for i := a.number - 1; i < a.coldKeys; i += clients {
		pause(a.t.Context(), rand.N(a.think))
		var err error
		if !eventually(a.t, startTimeout, func(context.Context) bool { err = a.do(coldKey(i), kind); return err == nil }) {
			a.t.Errorf("%s %s: %v", kind, coldKey(i), err)
		}
	}
}

// pick returns one of the keys in use. A key that has reached its limits is replaced by a new one.
func (l *load) pick() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	used := slices.DeleteFunc(slices.Clone(l.keys[max(0, len(l.keys)-2*activeKeys):]), func(k *key) bool {
		return k.requests >= maxRequests || k.unknown >= maxUnknown
	})
	if len(used) < activeKeys {
		used = append(used, &key{name: fmt.Sprint("key-", len(l.keys))})
		l.keys = append(l.keys, used[len(used)-1])
	}
	k := used[rand.IntN(len(used))]
	k.requests++
	return k.name
}

// readAll reads every key.
func (a *worker) readAll() {
	for _, k := range a.keys {
		_ = a.do(k.name, sim.Get)
	}
}

func (a *worker) do(key string, kind sim.Kind) error {
	o := sim.Operation{Client: a.number, Key: key, Kind: kind, Value: 1 + rand.Int64N(1e9), Old: rand.IntN(2) == 0}
	_, isRedis := a.path.(*overTCP)
	o.Old = o.Old && isRedis && kind == sim.Create
	last := a.seen[key]
	switch {
	case kind != sim.Release && kind != sim.Replace:
	case last.version.IsZero():
		o.Kind = sim.Get
	case kind == sim.Release:
		o.Value = last.value
	default:
		o.Stands = last.value
	}
	ctx, cancel := context.WithTimeout(a.t.Context(), requestTimeout)
	defer cancel()
	o.Call = int64(time.Since(a.begun))
	r, err := a.send(ctx, &o, last.version)
	o.Return = int64(time.Since(a.begun))
	a.record(&o, r, err)
	return err
}

// record adds an operation to the history, unless it certainly had no effect.
func (a *worker) record(o *sim.Operation, r reply, err error) {
	a.mu.Lock()
	defer a.mu.Unlock()
	switch code := events.CodeOf(err); {
	case err == nil:
		o.Answer = sim.Answer{Status: r.status, Value: r.value}
	case errors.Is(err, events.ErrInternal):
		a.t.Errorf("%v: %v", o, err)
		fallthrough
	case code == events.ErrUnknown && o.Kind != sim.Get:
		o.Unknown = true
		a.unknown = append(a.unknown, failure{*o, err})
		for _, k := range a.keys {
			if k.name == o.Key {
				k.unknown++
			}
		}
	default:
		a.refused = append(a.refused, failure{*o, err})
		return
	}
	a.history = append(a.history, *o)
	switch {
	case r.version.IsZero() || err != nil:
	case r.status == events.StatusFound:
		a.seen[o.Key] = observation{r.version, r.value}
	case r.status == events.StatusStored:
		a.seen[o.Key] = observation{r.version, max(o.Value, r.value)}
	}
}
