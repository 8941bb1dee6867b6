package client_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"iter"
	"net"
	"os"
	"path/filepath"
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
	"dht/nodes/nodetest/needs"
)

// current starts a watch that begins with the current values. until returns what it yields before a marker, sorted.
func (c *cluster) current(cl *client.Client, prefix string) (until func(marker events.EventType) []string) {
	c.t.Helper()
	ctx, cancel := context.WithCancel(c.t.Context())
	c.t.Cleanup(cancel)
	changes, err := cl.WatchWith(ctx, client.WatchOptions{Prefix: []byte(prefix), Values: 10, Current: true})
	if err != nil {
		c.t.Fatal(err)
	}
	next, stop := iter.Pull2(changes)
	c.t.Cleanup(stop)
	return func(marker events.EventType) (got []string) {
		c.t.Helper()
		hang := time.AfterFunc(needs.Patience, cancel)
		defer hang.Stop()
		for {
			change, err, ok := next()
			if !ok || err != nil {
				c.t.Fatalf("the watch ends with %v after %q, before %s", err, got, marker)
			}
			if change.Type == marker {
				slices.Sort(got)
				return got
			}
			got = append(got, fmt.Sprintf("%s %s=%s", change.Type, change.Key, change.Value))
		}
	}
}

func wantChanges(t *testing.T, got []string, want ...string) {
	t.Helper()
	if slices.Sort(want); !slices.Equal(got, want) {
		t.Errorf("the watch yields %q, want %q", got, want)
	}
}

func (c *cluster) delete(cl *client.Client, key string) {
	c.t.Helper()
	if _, err := cl.Delete(c.t.Context(), []byte(key)); err != nil {
		c.t.Fatal(err)
	}
}

// A node is down for a while, and comes back with an older data directory.
func TestCurrent_YieldsOnlyTheDifferences(t *testing.T) {
	if testing.Short() {
		t.Skip("slow")
	}
	t.Parallel()
	clusterMap := events.Cluster{Name: "three", Epoch: 1, Copies: 1,
		Nodes: []events.Member{{Name: "linux", Rule: `prefix "k/l"`}, {Name: "mac", Rule: "otherwise"}}}
	c := newClusterOn(t, clusterMap, standalone(t).URL())
	cl := c.client()
	for _, key := range []string{"k/l1", "k/l2", "k/l3", "k/m", "other"} {
		c.put(cl, key, "old")
	}
	c.close("linux")
	data, backup := filepath.Join(c.dir, "linux"), filepath.Join(t.TempDir(), "backup")
	if err := os.CopyFS(backup, os.DirFS(data)); err != nil {
		t.Fatal(err)
	}
	c.start("linux")
	c.awaitReady(cl)
	c.put(cl, "k/l1", "new")
	c.delete(cl, "k/l2")
	c.put(cl, "k/l4", "longer than ten")

	until := c.current(cl, "k/")
	wantChanges(t, until(events.EventCurrent), "put k/l1=new", "put k/l3=old", "put k/l4=", "put k/m=old")
	c.close("linux")
	wantChanges(t, until(events.EventBehind))
	c.delete(cl, "k/m")
	wantChanges(t, until(events.EventDelete)) // the keys of linux are not reported as deleted
	if err := errors.Join(os.RemoveAll(data), os.Rename(backup, data)); err != nil {
		t.Fatal(err)
	}
	c.start("linux")
	c.until(func() bool { return cl.ConfirmLoss(t.Context(), "linux") == nil }, "the loss cannot be confirmed")
	wantChanges(t, until(events.EventCurrent), "put k/l1=old", "put k/l2=old", "delete k/l4=")
}

func TestCurrent_AQuorumIsEnough(t *testing.T) {
	if testing.Short() {
		t.Skip("slow")
	}
	t.Parallel()
	c := newClusterOn(t, example(1, 3), standalone(t).URL())
	cl := c.client()
	c.put(cl, "a", "1")
	early := c.current(cl, "")
	wantChanges(t, early(events.EventCurrent), "put a=1")
	c.close("mac")
	c.awaitDown("mac")
	late := c.current(cl, "")
	wantChanges(t, late(events.EventCurrent), "put a=1")
	c.put(cl, "b", "2")
	c.start("mac")
	c.until(func() bool { return c.up["mac"].Info().Keys == 2 }, "mac does not catch up")
	c.delete(cl, "a")
	wantChanges(t, early(events.EventDelete), "put b=2")
	wantChanges(t, late(events.EventDelete), "put b=2")
}

func TestCurrent_SlowReaderCatchesUp(t *testing.T) {
	needs.Speed(t)
	t.Parallel()
	c := newCluster(t, oneNodeMap())
	cl := c.client()
	until := c.current(cl, "k")
	wantChanges(t, until(events.EventCurrent))
	const keys = 40_000
	c.putMany(cl, "k", keys)
	got := append(until(events.EventBehind), until(events.EventCurrent)...)
	distinct := slices.Compact(slices.Sorted(slices.Values(got)))
	if len(got) != keys || len(distinct) != keys {
		t.Errorf("%d changes, %d of them distinct, want %d", len(got), len(distinct), keys)
	}
}

func TestWatch_ExpiredWhileTheOwnerWasDown(t *testing.T) {
	if testing.Short() {
		t.Skip("slow")
	}
	t.Parallel()
	c := newClusterOn(t, oneNodeMap(), standalone(t).URL())
	cl := c.client()
	next, stop := c.watch(cl, "")
	defer stop()
	c.put(cl, "k", "v", client.TTL(time.Minute))
	c.close("linux")
	c.later.Store(int64(time.Hour))
	c.start("linux")
	var got []events.EventType
	for len(got) < 2 {
		if change, err := next(); err == nil {
			got = append(got, change.Type)
		}
	}
	if !slices.Equal(got, []events.EventType{events.EventPut, events.EventExpire}) {
		t.Errorf("the watch yields %q, want put and expire", got)
	}
}

func TestMirror_SeesItsOwnWrites(t *testing.T) {
	if testing.Short() {
		t.Skip("slow")
	}
	t.Parallel()
	for _, copies := range []events.Copies{1, 3} {
		c := newClusterWithTCP(t, example(1, copies))
		cl, ctx, key := c.client(), t.Context(), []byte("m/k")
		c.awaitReady(cl)
		m, err := cl.Mirror(ctx, []byte("m/"))
		if err != nil {
			t.Fatal(err)
		}
		want := func(err error, value string, present bool) {
			t.Helper()
			if got, ok := m.Get(key); err != nil || string(got) != value || ok != present {
				t.Fatalf("copies = %v: the mirror has %q, %v after %v; want %q, %v", copies, got, ok, err, value, present)
			}
		}
		broadcast := cl.Share(client.Options{Route: client.RouteBroadcast})
		for i := range needs.Many(100) {
			_, err := cl.Put(ctx, key, fmt.Append(nil, i))
			want(err, fmt.Sprint(i), true)
			_, _, err = cl.Add(ctx, key, 1)
			want(err, fmt.Sprint(i+1), true)
			if _, err = cl.Create(ctx, key, []byte("refused")); errors.Is(err, events.ErrRefused) {
				err = nil
			}
			want(err, fmt.Sprint(i+1), true)
			_, err = broadcast.Delete(ctx, key)
			want(err, "", false)
			want(cl.PutMany(ctx, []client.Item{{Key: key}})[0].Err, "", true)
			want(cl.DeleteMany(ctx, [][]byte{key})[0].Err, "", false)
		}
		c.stop()
	}
}

func TestMirror_SeesWritesOfOthers(t *testing.T) {
	if testing.Short() {
		t.Skip("slow")
	}
	t.Parallel()
	c := newClusterOn(t, oneNodeMap(), standalone(t).URL())
	cl, other := c.client(), c.client()
	c.put(other, "m/b", "1")
	c.put(other, "n", "1")
	m, err := cl.Mirror(t.Context(), []byte("m/"))
	if err != nil {
		t.Fatal(err)
	}
	await := func(current bool, contents string) {
		t.Helper()
		ctx, cancel := context.WithTimeout(t.Context(), needs.Patience)
		defer cancel()
		for isCurrent := range m.Updates(ctx) {
			text := ""
			for key, value := range m.All() {
				text += fmt.Sprintf("%s=%s ", key, value)
			}
			if isCurrent == current && text == contents {
				return
			}
		}
		t.Fatalf("the mirror never has %q with current = %v: %v", contents, current, m.Err())
	}
	await(true, "m/b=1 ")
	c.put(other, "m/a", "2")
	await(true, "m/a=2 m/b=1 ")
	c.put(other, "m/b", "3", client.TTL(time.Millisecond))
	await(true, "m/a=2 ")
	c.close("linux")
	await(false, "m/a=2 ")
	if _, err := cl.Share(client.Options{}).Mirror(watchdog(t), nil); !errors.Is(err, events.ErrOwnerOffline) {
		t.Errorf("a mirror of keys that are offline: %v", err)
	}
	c.start("linux")
	await(true, "m/a=2 ")
	cl.Close()
	for range m.Updates(watchdog(t)) {
	}
	if _, ok := m.Get([]byte("m/a")); !ok || m.Current() || !errors.Is(m.Err(), events.ErrUnreachable) {
		t.Errorf("after Close it has the key: %v, is current: %v, and its error is %v", ok, m.Current(), m.Err())
	}
}

func TestMirror_GetDoesNotAllocate(t *testing.T) {
	c := newCluster(t, oneNodeMap())
	cl, key := c.client(), []byte("a key that is longer than what fits into a small buffer")
	c.put(cl, string(key), "v")
	m, err := cl.Mirror(t.Context(), nil)
	if err != nil {
		t.Fatal(err)
	}
	if allocs := testing.AllocsPerRun(100_000, func() { m.Get(key) }); allocs > 0 {
		t.Errorf("Get allocates %v times, want 0", allocs)
	}
}

// After a loss, a mirror fetches only the values that have changed.
func TestMirror_CatchesUpOnTheDifferences(t *testing.T) {
	needs.Speed(t)
	t.Parallel()
	bus := standalone(t)
	c := newClusterOn(t, oneNodeMap(), bus.URL())
	writer := c.client()
	c.putMany(writer, "k", needs.Many(100_000))
	dialer := &cuttingDialer{}
	m, err := c.client(func(o *client.Options) { o.NATS = []nats.Option{nats.SetCustomDialer(dialer)} }).
		Mirror(t.Context(), nil)
	if err != nil {
		t.Fatal(err)
	}
	gets := func() (n int64) {
		for _, count := range c.up["linux"].Info().Load.Requests[events.OpGet] {
			n += int64(count)
		}
		return n
	}
	before := gets()
	dialer.cut.Store(true)
	dialer.closeAll()
	for i := range 100 {
		c.put(writer, fmt.Sprintf("k%06d", i*7), "changed")
	}
	dialer.cut.Store(false)
	changed := func() (n int) {
		for _, value := range m.All() {
			if string(value) == "changed" {
				n++
			}
		}
		return n
	}
	c.until(func() bool { return m.Current() && changed() == 100 }, "the mirror does not catch up")
	if fetched := gets() - before; fetched != 100 {
		t.Errorf("it has fetched %d values, want 100", fetched)
	}
}

// cuttingDialer refuses to connect while cut is set.
type cuttingDialer struct {
	cut   atomic.Bool
	mu    sync.Mutex
	conns []net.Conn
}

func (d *cuttingDialer) Dial(network, address string) (net.Conn, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.cut.Load() {
		return nil, net.ErrClosed
	}
	conn, err := net.Dial(network, address)
	if err == nil {
		d.conns = append(d.conns, conn)
	}
	return conn, err
}

func (d *cuttingDialer) closeAll() {
	d.mu.Lock()
	defer d.mu.Unlock()
	for _, conn := range d.conns {
		_ = conn.Close()
	}
}

// The new owner of a key deletes it before the value has moved there.
func TestWatch_DeleteOfAKeyThatIsYetToMove(t *testing.T) {
	needs.Speed(t)
	t.Parallel()
	clusterMap := events.Cluster{Name: "three", Epoch: 1, Copies: 1,
		Nodes: []events.Member{{Name: "linux", Rule: `prefix "k"`}, {Name: "mac", Rule: "otherwise"}}}
	c := newClusterOn(t, clusterMap, standalone(t).URL())
	cl := c.client()
	const keys = 5000
	c.putMany(cl, "k", keys)
	next, stop := c.watch(c.client(), "k")
	defer stop()
	clusterMap.Epoch, clusterMap.Nodes = 2, []events.Member{{Name: "linux", Rule: `prefix "l"`},
		{Name: "mac", Rule: "otherwise"}}
	if err := cl.Apply(t.Context(), clusterMap); err != nil {
		t.Fatal(err)
	}
	last := fmt.Sprintf("k%06d", keys-1) // keys move in order
	c.until(func() bool { _, err := cl.Delete(t.Context(), []byte(last)); return err == nil }, "the key is not deleted")
	c.put(cl, "k end", "v")
	if change, err := next(); err != nil || change.Type != events.EventDelete || string(change.Key) != last {
		t.Errorf("the first change is %s %s, %v; want the delete", change.Type, change.Key, err)
	}
}

// listAndDump returns the number of keys in a listing and a dump together, and their errors.
func listAndDump(t *testing.T, cl *client.Client, prefix string) (n int, failure error) {
	for _, err := range cl.List(t.Context(), []byte(prefix)) {
		n, failure = n+1, errors.Join(failure, err)
	}
	for _, err := range cl.Dump(t.Context(), "", []byte(prefix)) {
		n, failure = n+1, errors.Join(failure, err)
	}
	return n, failure
}

func TestPrefix_NeedsOnlyItsOwners(t *testing.T) {
	if testing.Short() {
		t.Skip("slow")
	}
	t.Parallel()
	clusterMap := events.Cluster{Name: "three", Epoch: 1, Copies: 1, Nodes: []events.Member{
		{Name: "linux", Rule: `prefix "l"`}, {Name: "mac", Rule: `prefix "m"`}, {Name: "android", Rule: "otherwise"}}}
	c := newClusterOn(t, clusterMap, standalone(t).URL())
	// Fetching the new map waits for android for a quarter of the timeout. Nothing reads the early watch meanwhile, so
	// a long wait would make it fall behind.
	cl := c.client(func(o *client.Options) { o.Timeout = 5 * time.Second })
	c.put(cl, "l", "1")
	c.put(cl, "x", "1")
	early := c.current(cl, "l")
	wantChanges(t, early(events.EventCurrent), "put l=1")
	c.close("android")
	c.awaitDown("android")
	check := func() {
		t.Helper()
		wantChanges(t, c.current(cl, "l")(events.EventCurrent), "put l=1")
		if n, err := listAndDump(t, cl, "l"); n != 2 || err != nil {
			t.Errorf("the keys of linux: %d, %v; want 2", n, err)
		}
		if _, err := listAndDump(t, cl, "x"); !errors.Is(err, events.ErrOwnerOffline) {
			t.Errorf("the keys of android: %v, want owner-offline", err)
		}
	}
	check()
	clusterMap.Epoch, clusterMap.Nodes[1].Rule = 2, `prefix "x"` // android cannot hand over its key
	if err := cl.Apply(t.Context(), clusterMap); err != nil {
		t.Fatal(err)
	}
	check()
	c.delete(cl, "l")
	wantChanges(t, early(events.EventDelete))
}

func TestMirror_ExpiresKeysWhileBehind(t *testing.T) {
	if testing.Short() {
		t.Skip("slow")
	}
	t.Parallel()
	c := newClusterOn(t, oneNodeMap(), standalone(t).URL())
	cl := c.client()
	c.put(cl, "loaded", "1", client.TTL(2*time.Second))
	m, err := cl.Mirror(t.Context(), nil)
	if err != nil {
		t.Fatal(err)
	}
	c.put(cl, "written", "1", client.TTL(2*time.Second))
	c.close("linux")
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	for current := range m.Updates(ctx) {
		if _, ok := m.Get([]byte("written")); !ok && !current {
			break
		}
	}
	for key := range m.All() {
		t.Errorf("%s has not expired", key)
	}
	if why := fmt.Sprint(m.Behind()); ctx.Err() != nil || !strings.Contains(why, "linux") {
		t.Errorf("it is behind because %s; waiting: %v, want a reason that names linux", why, ctx.Err())
	}
}

func TestMirror_ItemAndClose(t *testing.T) {
	t.Parallel()
	c := newCluster(t, oneNodeMap())
	cl, key := c.client(), []byte("k")
	m, err := cl.Mirror(t.Context(), nil)
	if err != nil {
		t.Fatal(err)
	}
	c.put(cl, "k", "1", client.TTL(time.Hour))
	item, ok := m.Item(key)
	if !ok || item.Expires == 0 || m.Behind() != nil {
		t.Errorf("the mirror has %+v, %v, and is behind: %v", item, ok, m.Behind())
	}
	if err := errors.Join(m.Close(), m.Close()); err != nil || !errors.Is(m.Behind(), context.Canceled) {
		t.Errorf("Close returns %v, and the mirror is behind: %v", err, m.Behind())
	}
	c.put(cl, "k", "2", client.IfVersion(item.Version))
	if value, _ := m.Get(key); string(value) != "1" {
		t.Errorf("after Close it has %q, want 1", value)
	}
}

// A comparison that reports success must have found every change, because the mirror then counts as current.
func TestMirror_ComparisonFindsEachChangeOrFails(t *testing.T) {
	t.Parallel()
	for name, change := range map[string]func(context.Context, *client.Client, []byte) (client.Result, error){
		"a put": func(ctx context.Context, cl *client.Client, key []byte) (client.Result, error) {
			return cl.Put(ctx, key, []byte("new"), client.TTL(time.Hour))
		},
		"an empty value": func(ctx context.Context, cl *client.Client, key []byte) (client.Result, error) {
			return cl.Put(ctx, key, nil)
		},
		"a delete": func(ctx context.Context, cl *client.Client, key []byte) (client.Result, error) {
			return cl.Delete(ctx, key)
		},
	} {
		synctest.Test(t, func(t *testing.T) {
			bus := &inProcess{Cluster: nodetest.NewCluster(t, nodetest.Three(1, 1))}
			cl, key := newBroadcaster(t, bus, client.Options{}), []byte("l1")
			m, compare := cl.NewIdleMirror()
			_, errPut := cl.Put(t.Context(), key, []byte("old"))
			errLoad := compare(t.Context())
			_, errChange := change(t.Context(), cl, key)
			if err := errors.Join(errPut, errLoad, errChange); err != nil {
				t.Fatal(err)
			}

			for _, failing := range []events.Op{events.OpKeys, events.OpGet} {
				bus.setForge(refusing(failing, "linux"))
				err := compare(t.Context())
				if value, _ := m.Get(key); err == nil || string(value) != "old" {
					t.Errorf("%s: without %s, got %v and the value %q", name, failing, err, value)
				}
			}

			bus.setForge(nil)
			err := compare(t.Context())
			got, exists := m.Item(key)
			want, errGet := cl.Get(t.Context(), key)
			isSame := exists == (errGet == nil) && bytes.Equal(got.Value, want.Value) && got.Expires == want.Expires
			if err != nil || !isSame {
				t.Errorf("%s: the mirror has %+v, %v; want %+v", name, got, err, want)
			}
		})
	}
}

func TestMirror_ComparisonFailsWithoutTheValueOfANewKey(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		bus := &inProcess{Cluster: nodetest.NewCluster(t, nodetest.Three(1, 1))}
		cl := newBroadcaster(t, bus, client.Options{})
		_, compare := cl.NewIdleMirror()
		_, errOld := cl.Put(t.Context(), []byte("l1"), []byte("old"))
		errLoad := compare(t.Context())
		_, errNew := cl.Put(t.Context(), []byte("l2"), []byte("new"))
		if err := errors.Join(errOld, errLoad, errNew); err != nil {
			t.Fatal(err)
		}

		bus.setForge(refusing(events.OpGet, "linux"))
		if compare(t.Context()) == nil {
			t.Error("the comparison succeeds, although the mirror lacks l2")
		}
	})
}

// refusing returns an [inProcess.forge] with which a node fails every request for op.
func refusing(op events.Op, node string) func(events.Op, string) []string {
	refusal := events.Answer{Node: node, Status: events.StatusError, Code: events.ErrCorrupt}
	return func(sent events.Op, to string) []string {
		if sent != op || to != "" && to != node {
			return nil
		}
		return []string{string(events.AppendAnswers(nil, refusal))}
	}
}
