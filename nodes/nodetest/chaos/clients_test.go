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
	clients = 16
	atOnce  = 3 // keys that are used
	maxAsks = 400
	// maxUnknown outcomes has a key before another one is taken instead: each may double
	// the work of judging.
	maxUnknown = 5
	usualThink = 10 * time.Millisecond
)

// load is what clients do meanwhile, and what they were answered.
type load struct {
	t     *testing.T
	begun time.Time
	// resting keys are written once and then only read, about as often as the others are used.
	resting int
	// think is how long a client rests at most between two requests.
	think time.Duration

	mu      sync.Mutex // guards what follows
	keys    []*key     // all; the last ones are used
	history []sim.Operation
	unknown []failure // of these the client does not know what became of them
	refused []failure // these surely had no effect
}

// failure is an operation that failed, and why.
type failure struct {
	sim.Operation
	why error
}

type key struct {
	name          string
	asks, unknown int
}

func newLoad(t *testing.T) *load {
	return &load{t: t, begun: time.Now(), think: usualThink}
}

// asker is one client: it asks for one thing after the other.
type asker struct {
	*load
	path
	number int
	kinds  []sim.Kind
	seen   map[string]sight // by key
}

// sight is a write that a client knows by its version.
type sight struct {
	version events.Version
	value   int64
}

// askers are clients, on each path about as many.
func (l *load) askers(d doors) (list []*asker) {
	plain := []sim.Kind{sim.Get, sim.Get, sim.Put, sim.Delete, sim.Create}
	shared := d.client().Share(client.Options{Route: client.RouteAddressed}) // by three, whose requests share messages
	l.t.Cleanup(func() { _ = shared.Close() })
	byVersion := slices.Concat(plain, []sim.Kind{sim.Replace, sim.Create, sim.Release})
	for i := range clients {
		a := &asker{load: l, number: i + 1, seen: map[string]sight{}}
		switch i % 3 {
		case 0:
			a.path, a.kinds = overBus{shared}, append(byVersion, sim.Add)
			if i > 6 {
				a.path = overBus{d.client(i % nodes)}
			}
		case 1:
			web := d.browser()
			l.t.Cleanup(web.CloseIdleConnections)
			a.path, a.kinds = overHTTP{d.credentials, d.pages, web}, byVersion
		case 2:
			redis := &overTCP{credentials: d.credentials, nodes: d.redis}
			l.t.Cleanup(redis.leave)
			a.path, a.kinds = redis, append(plain, sim.Add)
		}
		list = append(list, a)
	}
	return list
}

// run asks until ctx ends.
func (a *asker) run(ctx context.Context) {
	for ctx.Err() == nil {
		begun := time.Now()
		if a.resting > 0 && rand.IntN(2) == 0 {
			_ = a.do(resting(rand.IntN(a.resting)), sim.Get)
		} else {
			_ = a.do(a.pick(), a.kinds[rand.IntN(len(a.kinds))])
		}
		// Slow answers mean a busy machine. Clients that kept it so would starve the repair for minutes.
		pause(ctx, rand.N(a.think)+min(2*time.Since(begun), time.Second))
	}
}

func resting(i int) string { return fmt.Sprint("resting-", i) }

// each writes or reads this client's share of the resting keys. What fails is done again.
func (a *asker) each(kind sim.Kind) {
	for i := a.number - 1; i < a.resting; i += clients {
		pause(a.t.Context(), rand.N(a.think))
		var err error
		if !eventually(a.t, startsWithin, func(context.Context) bool { err = a.do(resting(i), kind); return err == nil }) {
			a.t.Errorf("%s %s: %v", kind, resting(i), err)
		}
	}
}

// pick is a key that is used. One that was used enough makes room for another.
func (l *load) pick() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	used := slices.DeleteFunc(slices.Clone(l.keys[max(0, len(l.keys)-2*atOnce):]), func(k *key) bool {
		return k.asks >= maxAsks || k.unknown >= maxUnknown
	})
	if len(used) < atOnce {
		used = append(used, &key{name: fmt.Sprint("key-", len(l.keys))})
		l.keys = append(l.keys, used[len(used)-1])
	}
	k := used[rand.IntN(len(used))]
	k.asks++
	return k.name
}

// look reads every key.
func (a *asker) look() {
	for _, k := range a.keys {
		_ = a.do(k.name, sim.Get)
	}
}

func (a *asker) do(key string, kind sim.Kind) error {
	o := sim.Operation{Client: a.number, Key: key, Kind: kind, Value: 1 + rand.Int64N(1e9), Old: rand.IntN(2) == 0}
	_, byHand := a.path.(*overTCP)
	o.Old = o.Old && byHand && kind == sim.Create
	stands := a.seen[key]
	switch {
	case kind != sim.Release && kind != sim.Replace:
	case stands.version.IsZero():
		o.Kind = sim.Get
	case kind == sim.Release:
		o.Value = stands.value
	default:
		o.Stands = stands.value
	}
	ctx, cancel := context.WithTimeout(a.t.Context(), patience)
	defer cancel()
	o.Call = int64(time.Since(a.begun))
	r, err := a.ask(ctx, &o, stands.version)
	o.Return = int64(time.Since(a.begun))
	a.note(&o, r, err)
	return err
}

// note adds an operation to the history. What surely had no effect is left out.
func (a *asker) note(o *sim.Operation, r reply, err error) {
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
		a.seen[o.Key] = sight{r.version, r.value}
	case r.status == events.StatusStored:
		a.seen[o.Key] = sight{r.version, max(o.Value, r.value)}
	}
}
