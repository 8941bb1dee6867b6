package client_test

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"net"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"dht/client"
	"dht/client/cli/host/hosttest"
	"dht/events"
	"dht/nodes/nodetest/needs"
)

// watch starts a watch. next waits for its next change.
func (c *cluster) watch(cl *client.Client, prefix string) (next func() (client.Change, error), stop func()) {
	c.t.Helper()
	return c.watchThrough(hosttest.SkipDoubts, cl, prefix)
}

// watchWithDoubts is like watch, but also returns the reports that changes may be lost.
func (c *cluster) watchWithDoubts(cl *client.Client, prefix string) (next func() (client.Change, error), stop func()) {
	c.t.Helper()
	return c.watchThrough(func(all changeSeq) changeSeq { return all }, cl, prefix)
}

type changeSeq = iter.Seq2[client.Change, error]

func (c *cluster) watchThrough(filter func(changeSeq) changeSeq, cl *client.Client, prefix string) (
	next func() (client.Change, error), stop func()) {
	c.t.Helper()
	ctx, cancel := context.WithCancel(c.t.Context())
	c.t.Cleanup(cancel)
	changes, err := cl.Watch(ctx, []byte(prefix))
	if err != nil {
		c.t.Fatal(err)
	}

	pull, stop := iter.Pull2(filter(changes))
	return func() (client.Change, error) {
		c.t.Helper()
		hang := time.AfterFunc(needs.Patience, cancel)
		defer hang.Stop()
		change, err, ok := pull()
		if !ok {
			c.t.Fatalf("the watch was closed, or yielded nothing for %v", needs.Patience)
		}
		return change, err
	}, stop
}

func oneNodeMap() events.Cluster {
	return events.Cluster{Name: "three", Epoch: 1, Copies: 1, Nodes: []events.Member{{Name: "linux", Rule: "otherwise"}}}
}

func TestClient_Watch(t *testing.T) {
	t.Parallel()
	c := newCluster(t, oneNodeMap())
	cl := c.client()
	next, stop := c.watch(cl.Share(client.Options{Timeout: needs.Patience}), "eu/")
	defer stop()
	put := c.put(cl, "eu/a", "12345")
	c.put(cl, "us/a", "1")
	if _, err := cl.Delete(t.Context(), []byte("eu/a")); err != nil {
		t.Fatal(err)
	}
	c.put(cl, "eu/\xff", "1", client.TTL(50*time.Millisecond))
	for i, want := range []string{"put eu/a 5", "delete eu/a 0", "put eu/\xff 1", "expire eu/\xff 1"} {
		got, err := next()
		if text := fmt.Sprintf("%s %s %d", got.Type, got.Key, got.Bytes); err != nil || text != want || got.Node != "linux" {
			t.Errorf("change %d is %q of %s, %v; want %q", i, text, got.Node, err, want)
		}
		if i == 0 && (got.Version != put.Version || got.Report().Key != "eu/a") {
			t.Errorf("change %+v of put %+v", got, put)
		}
	}
}

// Each owner publishes an event for a write, but the watch yields one change.
func TestClient_WatchSeveralOwners(t *testing.T) {
	if testing.Short() {
		t.Skip("slow")
	}
	t.Parallel()
	for _, copies := range []events.Copies{3, events.EveryMatch} {
		c := newCluster(t, events.Cluster{Name: "three", Epoch: 1, Copies: copies, Nodes: []events.Member{
			{Name: "linux", Rule: `prefix "k"`}, {Name: "mac", Rule: `prefix "k"`}, {Name: "android", Rule: "otherwise"}}})
		cl := c.client()
		c.awaitReady(cl)
		next, stop := c.watch(cl, "k")
		observer := c.connect()
		each, err := observer.SubscribeSync("dht.event.*.put")
		if err != nil {
			t.Fatal(err)
		}
		owners := map[string]bool{}
		for i := 0; len(owners) < 2; i++ { // the subscription takes a moment to propagate
			c.put(cl, "k", fmt.Sprint(i), client.AllAnswers())
			for m, err := each.NextMsg(50 * time.Millisecond); err == nil; m, err = each.NextMsg(50 * time.Millisecond) {
				owners[m.Subject] = true
			}
		}
		last := c.put(cl, "k last", "x")
		seen := map[events.Version]bool{}
		for done := false; !done; {
			change, err := next()
			if err != nil || seen[change.Version] {
				t.Errorf("copies = %v: got %+v, %v; want each change once", copies, change, err)
			}
			seen[change.Version], done = true, change.Version == last.Version
		}
		stop()
		c.stop()
	}
}

func TestClient_WatchNeedsTheBus(t *testing.T) {
	var overTCP noTransport
	if _, err := client.New(overTCP, client.Options{}).Watch(t.Context(), nil); !errors.Is(err, client.ErrNoBus) {
		t.Errorf("without a bus: %v, want ErrNoBus", err)
	}
	cl := clientWithoutNodes(t)
	cl.Close()
	if _, err := cl.Watch(t.Context(), nil); !errors.Is(err, events.ErrUnreachable) {
		t.Errorf("after Close: %v, want unreachable", err)
	}
}

type noTransport struct{ client.Transport }

// clientWithoutNodes returns a client on a bus without nodes.
func clientWithoutNodes(t *testing.T) *client.Client {
	t.Helper()
	cl, err := client.Connect(client.Options{Servers: []string{standalone(t).URL()}})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { cl.Close() })
	return cl
}

// A watcher that does not read in time learns how many changes it has lost, and continues.
func TestClient_WatchCountsLostChanges(t *testing.T) {
	needs.Speed(t)
	t.Parallel()
	c := newCluster(t, oneNodeMap())
	cl := c.client()
	next, stop := c.watchWithDoubts(cl, "")
	defer stop()
	reader, stopReader := c.watch(cl, "end")
	defer stopReader()
	const flood = 50_000
	c.putMany(cl, "k", flood)
	c.put(cl, "end", "x")
	if _, err := reader(); err != nil { // by now the other watch has been sent everything too
		t.Fatal(err)
	}
	var seen, lost int64
	for seen+lost < flood+1 {
		var l *client.LostError
		switch _, err := next(); {
		case errors.As(err, &l) && l.Events > 0:
			lost += l.Events
		case err != nil:
			t.Fatal(err)
		default:
			seen++
		}
	}
	if lost == 0 || seen+lost != flood+1 {
		t.Errorf("%d seen and %d lost of %d", seen, lost, flood+1)
	}
	c.put(cl, "after", "x")
	if change, err := next(); err != nil || string(change.Key) != "after" {
		t.Errorf("after the loss: %+v, %v; want the put of after", change, err)
	}
}

// putMany stores n keys that begin with prefix.
func (c *cluster) putMany(cl *client.Client, prefix string, n int) {
	c.t.Helper()
	items := make([]client.Item, n)
	for i := range items {
		items[i] = client.Item{Key: fmt.Appendf(nil, "%s%06d", prefix, i), Value: fmt.Append(nil, i)}
	}
	for _, r := range cl.PutMany(c.t.Context(), items) {
		if r.Err != nil {
			c.t.Fatal(r.Err)
		}
	}
}

func TestClient_WatchEndsWithItsContextItsClientOrItsLoop(t *testing.T) {
	t.Parallel()
	c := newCluster(t, oneNodeMap())
	cl := c.client()
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	changes, err := cl.Watch(ctx, nil)
	if err != nil {
		t.Fatal(err)
	}
	c.put(cl, "k", "v")
	for change, err := range hosttest.SkipDoubts(changes) {
		if err != nil || string(change.Key) != "k" {
			t.Errorf("got %+v, %v; want the put of k", change, err)
		}
		cancel()
	}
	unread, err := cl.Watch(t.Context(), nil)
	if err != nil {
		t.Fatal(err)
	}
	cl.Close()
	var last error
	for _, err := range unread {
		last = err
	}
	if !errors.Is(last, events.ErrUnreachable) {
		t.Errorf("after Close: %v, want unreachable", last)
	}
}

// If its context is already done, Watch returns the context's error rather than unreachable.
func TestClient_WatchWithDoneContext(t *testing.T) {
	cl := clientWithoutNodes(t)
	ctx, cancel := context.WithTimeout(t.Context(), 0)
	defer cancel()
	if _, err := cl.Watch(ctx, nil); !errors.Is(err, context.DeadlineExceeded) || errors.Is(err, events.ErrUnreachable) {
		t.Errorf("got %v, want only DeadlineExceeded", err)
	}
}

// When its server stops, a watch reports that it may have missed changes, and continues on another server. It reports
// nothing about the nodes whose streams are unbroken.
func TestClient_WatchReconnects(t *testing.T) {
	if testing.Short() {
		t.Skip("slow")
	}
	t.Parallel()
	c := newCluster(t, example(1, 1))
	cl := c.client(func(o *client.Options) { o.Servers = []string{c.up["linux"].NATSAddr()} })
	c.awaitReady(cl)

	// A node drops a stream that has no listener when a marker is due, which can happen during the quickest reconnect.
	c.listenToInboxes("mac")
	c.listenToInboxes("android")
	next, stop := c.watchWithDoubts(cl, "")
	defer stop()

	c.kill("linux")
	var lost *client.LostError
	if change, err := next(); !errors.As(err, &lost) || lost.Events != 0 || !strings.Contains(lost.Why, "linux") {
		t.Fatalf("got %+v, %v; want an unknown number of changes lost with linux", change, err)
	}

	key := c.keyOf("mac", 1)
	c.put(cl, key, "x")
	if change, err := next(); err != nil || string(change.Key) != key {
		t.Errorf("after the loss: %+v, %v; want the put of %s", change, err, key)
	}
}

// listenToInboxes subscribes to all replies at the server of the named node.
func (c *cluster) listenToInboxes(name string) {
	c.t.Helper()
	conn, err := nats.Connect(c.up[name].NATSAddr())
	if err != nil {
		c.t.Fatal(err)
	}
	c.t.Cleanup(conn.Close)

	_, err = conn.Subscribe(nats.InboxPrefix+">", func(*nats.Msg) {})
	if err := errors.Join(err, conn.Flush()); err != nil {
		c.t.Fatal(err)
	}
}

// A caller reads the keys again after a loss. If the watch misses a change after that, because it has not reconnected
// yet, it must report another loss.
func TestClient_WatchReconnectsLate(t *testing.T) {
	if testing.Short() {
		t.Skip("slow")
	}
	t.Parallel()
	c := newCluster(t, events.Cluster{Name: "two", Epoch: 1, Copies: 1,
		Nodes: []events.Member{{Name: "linux", Rule: "md5 % 2 == 0"}, {Name: "mac", Rule: "otherwise"}}})
	writer := c.client(func(o *client.Options) { o.Servers = []string{c.up["mac"].NATSAddr()} })
	var dialer switchedDialer
	cl := c.client(func(o *client.Options) {
		o.Servers = []string{c.up["linux"].NATSAddr()}
		o.NATS = []nats.Option{nats.SetCustomDialer(&dialer)}
	})
	c.awaitReady(cl)
	next, stop := c.watchWithDoubts(cl, "")
	defer stop()

	dialer.off.Store(true)
	c.kill("linux")
	var lost *client.LostError
	if change, err := next(); !errors.As(err, &lost) {
		t.Fatalf("got %+v, %v; want a loss", change, err)
	}

	key := c.keyOf("mac", 1)
	c.put(writer, key, "missed")
	dialer.off.Store(false)

	// The node sends the change after its reply, so on a busy machine the watch may be back in time for it.
	change, err := next()
	delivered := err == nil && string(change.Key) == key
	reported := errors.As(err, &lost) && strings.Contains(lost.Why, "mac")
	if !delivered && !reported {
		t.Errorf("got %+v, %v; want the put of %s, or changes lost with mac", change, err, key)
	}
}

// switchedDialer fails while off is set.
type switchedDialer struct{ off atomic.Bool }

func (d *switchedDialer) Dial(network, address string) (net.Conn, error) {
	if d.off.Load() {
		return nil, errors.New("the network is off")
	}
	return net.Dial(network, address)
}

// A watch ignores events whose node or type does not match their subject.
func TestClient_WatchOfForgedEvents(t *testing.T) {
	t.Parallel()
	c := newCluster(t, oneNodeMap())
	cl := c.client()
	next, stop := c.watchWithDoubts(cl, "")
	defer stop()
	conn, err := nats.Connect(c.urls()[0])
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	forged := events.Event{ID: events.NewClock(time.Now).Next(), Type: events.EventPut, Node: "linux", Key: []byte("forged"), Lost: 7}
	subjects := events.NewSubjects("")
	for _, subject := range []string{subjects.Event("mac", events.EventPut), subjects.Event("linux", events.EventDelete), subjects.Event("linux", "put.x")} {
		if err := conn.Publish(subject, forged.AppendTo(nil)); err != nil {
			t.Fatal(err)
		}
	}
	if err := conn.Publish(subjects.Event("linux", events.EventPut), []byte(`{"stream":"X","seq":1}`)); err != nil {
		t.Fatal(err)
	}
	if err := conn.Flush(); err != nil {
		t.Fatal(err)
	}
	c.put(cl, "k", "v")
	if got, err := next(); err != nil || string(got.Key) != "k" || got.Type != events.EventPut {
		t.Errorf("the first change is %+v, %v; want the put of k", got, err)
	}
}

// A change carries its own value, however soon that is overwritten. It carries none if the watch did not request
// values, or if the value exceeds the limit.
func TestClient_WatchValues(t *testing.T) {
	if testing.Short() {
		t.Skip("slow")
	}
	t.Parallel()
	for _, copies := range []events.Copies{1, 3} {
		c := newCluster(t, example(1, copies))
		cl := c.client()
		c.awaitReady(cl)
		changes, err := cl.WatchWith(t.Context(), client.WatchOptions{Prefix: []byte("eu/"), Values: 100})
		if err != nil {
			t.Fatal(err)
		}
		plain, stop := c.watch(cl.Share(client.Options{Timeout: needs.Patience}), "eu/")
		defer stop()
		next, end := iter.Pull2(changes)
		defer end()
		puts := needs.Many(200)
		for i := range puts {
			c.put(cl, "us/a", "other")
			c.put(cl, "eu/a", fmt.Sprint("value ", i))
		}
		c.put(cl, "eu/a", "")
		c.put(cl, "eu/a", strings.Repeat("x", 101))
		for i := range puts + 2 {
			want := fmt.Sprintf("%q", fmt.Sprint("value ", i))
			if i == puts {
				want = `""`
			} else if i > puts {
				want = "nil"
			}
			got, err, _ := next()
			text := "nil"
			if got.Value != nil {
				text = fmt.Sprintf("%q", got.Value)
			}
			if err != nil || text != want || string(got.Key) != "eu/a" {
				t.Fatalf("copies = %v: change %d is %s of %q, %v; want %s", copies, i, text, got.Key, err, want)
			}
			if without, err := plain(); err != nil || without.Value != nil {
				t.Errorf("a watch without values got %q, %v", without.Value, err)
			}
		}
		c.stop()
	}
}

// A watch of one key neither yields nor receives the keys that begin with it.
func TestClient_WatchOneKey(t *testing.T) {
	t.Parallel()
	c := newCluster(t, oneNodeMap())
	conn := c.connect()
	writer, watcher := c.client(), c.client(func(o *client.Options) { o.Conn = conn })
	long := strings.Repeat("x", 200_000)
	c.put(writer, "app.bak", long)

	o := client.WatchOptions{Key: []byte("app"), Values: events.MaxValue, Current: true}
	changes, err := watcher.WatchWith(t.Context(), o)
	if err != nil {
		t.Fatal(err)
	}
	next, stop := iter.Pull2(changes)
	defer stop()
	if got, err, _ := next(); err != nil || got.Type != events.EventCurrent {
		t.Fatalf("the watch of an absent key begins with %s %q, %v", got.Type, got.Key, err)
	}

	c.put(writer, "app.bak", long)
	c.put(writer, "app", "new")
	if got, err, _ := next(); err != nil || string(got.Key) != "app" || string(got.Value) != "new" {
		t.Errorf("the change is %s %q, %v; want the put of app", got.Type, got.Key, err)
	}
	if received := conn.Stats().InBytes; received >= uint64(len(long)) {
		t.Errorf("the watcher has received %d bytes, which include another key's value", received)
	}
}
