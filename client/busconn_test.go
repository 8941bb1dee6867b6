package client_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/nats-io/nats.go"

	"dht/client"
	"dht/events"
	"dht/nodes/nodetest"
)

// Over the bus callers share messages, and nobody waits for another one's owner.
func TestClient_AddressedShareMessages(t *testing.T) {
	if testing.Short() {
		t.Skip("takes long")
	}
	t.Parallel()
	c := newCluster(t, example(1, 1))
	cl := c.client(func(o *client.Options) { o.Route = client.RouteAddressed })
	c.eachUp(cl)
	var messages atomic.Int64
	observer := c.connect()
	if _, err := observer.Subscribe("dht.node.*.get", func(*nats.Msg) { messages.Add(1) }); err != nil {
		t.Fatal(err)
	}
	if err := observer.Flush(); err != nil {
		t.Fatal(err)
	}
	c.put(cl, "shared", "v")
	const callers, each = 64, 20
	var asking sync.WaitGroup
	for i := range callers {
		asking.Go(func() {
			for range each {
				if got, err := cl.Get(t.Context(), []byte("shared")); err != nil || string(got.Value) != "v" {
					t.Errorf("caller %d: %q, %v", i, got.Value, err)
					return
				}
			}
		})
	}
	asking.Wait()
	if n := messages.Load(); n > callers*each/2 {
		t.Errorf("%d requests took %d messages", callers*each, n)
	}
	if _, err := cl.Get(t.Context(), fmt.Append(nil, "absent")); err == nil {
		t.Error("an absent key is found")
	}
}

// Gets of long values share a message, until their answers turn out not to fit one.
func TestClient_SharedGetsOfLongValues(t *testing.T) {
	if testing.Short() {
		t.Skip("takes long")
	}
	t.Parallel()
	c := newCluster(t, example(1, 1))
	cl := c.client(func(o *client.Options) { o.Route = client.RouteAddressed })
	c.eachUp(cl)
	value, keys := strings.Repeat("x", 300<<10), make([][]byte, 12)
	for i := range keys {
		keys[i] = []byte(c.keyOf("linux", i))
		c.put(cl, string(keys[i]), value)
	}
	for range 2 {
		for _, got := range cl.GetMany(t.Context(), keys) {
			if got.Err != nil || string(got.Value) != value {
				t.Errorf("get %s: %d bytes, %v", got.Key, len(got.Value), got.Err)
			}
		}
	}
}

// deciding is a bus in virtual time on which each node finishes every request in 20 ms, and has every key.
type deciding struct {
	*inProcess
	frozen string        // the node that answers nothing
	away   time.Duration // for so long there is no server to take a message
	room   int           // bytes of a message

	mu       sync.Mutex // guards messages
	messages [][]string // the keys of each one that was sent
}

// onDeciding runs check with a client that knows the nodes on such a bus.
func onDeciding(t *testing.T, of events.Cluster, o client.Options, check func(*testing.T, *deciding, *client.Client)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		bus := &deciding{inProcess: &inProcess{Cluster: nodetest.NewCluster(t, of)}, room: 1 << 20}
		cl := client.New(bus, o)
		defer cl.Close()
		for _, key := range []string{"l", "m", "a"} {
			if _, err := cl.Get(t.Context(), []byte(key)); err != nil {
				t.Fatal(err)
			}
		}
		synctest.Wait()
		bus.messages = nil
		check(t, bus, cl)
	})
}

func (d *deciding) MaxMessage() int { return d.room }

func (d *deciding) Ask(ctx context.Context, to string, m client.Message, take func([]byte) bool) (int, error) {
	if m.Op == events.OpInfo {
		return d.inProcess.Ask(ctx, to, m, func(reply []byte) bool {
			return take(append([]byte(`{"outcomes":true,`), reply[1:]...))
		})
	}
	for back := time.Now().Add(d.away); time.Now().Before(back); time.Sleep(20 * time.Millisecond) { // of virtual time
		m.Text()
		m.Unsent()
	}
	reqs, err := events.DecodeRequestsOf(m.Op, m.Text())
	if err != nil || ctx.Err() != nil {
		return 0, errors.Join(events.ErrUnreachable, err)
	}
	d.note(reqs)
	answer := events.Answer{Node: to, Status: events.StatusFound}
	if m.Op == events.OpPut {
		answer.Status = events.StatusStored
	}
	time.Sleep(20 * time.Millisecond) // of virtual time
	if to == d.frozen || !take(events.AppendAnswers(nil, slices.Repeat([]events.Answer{answer}, len(reqs))...)) {
		<-ctx.Done()
	}
	return 1, nil
}

func (d *deciding) note(reqs []events.Request) {
	keys := make([]string, len(reqs))
	for i := range reqs {
		keys[i] = string(reqs[i].Key)
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	d.messages = append(d.messages, keys)
}

// putBehind puts a key of linux, and while that is under way so many more, each by a caller of its own.
func putBehind(t *testing.T, cl *client.Client, n int) {
	var wait sync.WaitGroup
	for i := range 1 + n {
		wait.Go(func() {
			if _, err := cl.Put(t.Context(), fmt.Append(nil, "l", i), nil); err != nil {
				t.Errorf("put l%d: %v", i, err)
			}
		})
		synctest.Wait()
	}
	wait.Wait()
}

// What comes while a message is under way goes with the next one, as far as the answers fit the bus.
func TestClient_CallersShareMessages(t *testing.T) {
	for name, tt := range map[string]struct {
		options client.Options
		room    int
		want    []int
	}{
		"by default":      {client.Options{}, 1 << 20, []int{1, 40}},
		"on a narrow bus": {client.Options{}, 8 << 10, []int{1, 32, 8}},
		"unshared":        {client.Options{Unshared: true}, 1 << 20, slices.Repeat([]int{1}, 41)},
	} {
		onDeciding(t, nodetest.Three(1, 1), tt.options, func(t *testing.T, bus *deciding, cl *client.Client) {
			bus.room = tt.room
			putBehind(t, cl, 40)
			if !slices.EqualFunc(bus.messages, tt.want, func(keys []string, n int) bool { return len(keys) == n }) {
				t.Errorf("%s: messages of %v", name, bus.messages)
			}
		})
	}
}

// A silent node delays nothing that is for the others.
func TestClient_SilentOwnerHoldsUpNoOther(t *testing.T) {
	onDeciding(t, nodetest.Three(1, 1), client.Options{}, func(t *testing.T, bus *deciding, cl *client.Client) {
		bus.frozen = "mac"
		var wait sync.WaitGroup
		defer wait.Wait()
		wait.Go(func() {
			if _, err := cl.Put(t.Context(), []byte("m"), nil); !errors.Is(err, events.ErrUnknown) {
				t.Errorf("put m: %v", err)
			}
		})
		begun := time.Now()
		if putBehind(t, cl, 20); time.Since(begun) > 40*time.Millisecond {
			t.Errorf("the other keys took %v", time.Since(begun))
		}
	})
}

// Who gives up before a put was sent hears that, and can be sure that it is not done later, though others still wait.
func TestClient_CancelledBeforeItIsSent(t *testing.T) {
	for _, within := range []time.Duration{10 * time.Millisecond, 100 * time.Millisecond} { // in the queue, in a message
		onDeciding(t, nodetest.Three(1, 1), client.Options{}, func(t *testing.T, bus *deciding, cl *client.Client) {
			bus.away = 500 * time.Millisecond
			var wait sync.WaitGroup
			wait.Go(func() { putBehind(t, cl, 0) })
			time.Sleep(time.Millisecond) // of virtual time
			ctx, cancel := context.WithTimeout(t.Context(), within)
			defer cancel()
			if _, err := cl.Put(ctx, []byte("late"), nil); !errors.Is(err, events.ErrUnreachable) {
				t.Errorf("within %v: %v", within, err)
			}
			wait.Wait()
			time.Sleep(time.Second) // of virtual time
			if got := slices.Concat(bus.messages...); !slices.Equal(got, []string{"l0"}) {
				t.Errorf("within %v: %v were sent", within, got)
			}
		})
	}
}
