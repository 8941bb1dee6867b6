package hosttest_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"iter"
	"runtime/debug"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go"

	"dht/client"
	"dht/client/cli/host"
	"dht/client/cli/host/hosttest"
	"dht/client/restore"
	"dht/events"
	"dht/nodes/history"
	"dht/nodes/nodetest/needs"
)

// This file tests that an operation of many requests covers all keys, or fails. Each operation runs many times at once.
// One run is held at its first request, another at its second, and so on. Then the cluster changes, and all go on.

const (
	maxMessage  = 16 << 10 // so that few keys fill a page
	listedKeys  = 360      // more than a page on each of two nodes
	deletedKeys = 6        // for each run that brings keys back
)

// operation is something that promises all keys. It has either read or revert.
type operation struct {
	name string
	// read returns the keys with the prefix.
	read func(ctx context.Context, c *client.Client, prefix []byte) ([]string, error)
	// revert brings back the keys of a mistake.
	revert func(ctx context.Context, c *client.Client, m mistake) error
	// usesFeed means that it follows the change feed.
	usesFeed bool
}

// mistake is a command that has deleted the keys with a prefix.
type mistake struct {
	prefix []byte
	before time.Time
	id     string
}

func operations() []operation {
	return []operation{
		{name: "List", read: func(ctx context.Context, c *client.Client, prefix []byte) ([]string, error) {
			return collect(c.List(ctx, prefix), func(k client.Key) []byte { return k.Key })
		}},
		{name: "Dump", read: readDump},
		{name: "Page", read: func(ctx context.Context, c *client.Client, prefix []byte) ([]string, error) {
			return readPages(ctx, c, client.Listing{Prefix: prefix, Once: true})
		}},
		{name: "Page of copies", read: func(ctx context.Context, c *client.Client, prefix []byte) ([]string, error) {
			return readPages(ctx, c, client.Listing{Prefix: prefix})
		}},
		{name: "Mirror", read: readMirror, usesFeed: true},
		{name: "restore", revert: func(ctx context.Context, c *client.Client, m mistake) error {
			return restoreTo(ctx, c, m.before, restore.Options{Prefix: m.prefix})
		}},
		{name: "undo", revert: undo},
	}
}

// change is what happens to the cluster while the operations are held.
type change struct {
	name          string
	before, after events.Cluster
	off           string // a node that is off at first, and returns
	stops         string // a node that stops afterwards
}

func changes() []change {
	cluster := func(epoch uint64, copies events.Copies, names string, rules ...string) events.Cluster {
		m := events.Cluster{Name: "whole", Epoch: epoch, Copies: copies}
		for i, name := range strings.Split(names, "") {
			m.Nodes = append(m.Nodes, events.Member{Name: name, Rule: "otherwise"})
			if i < len(rules) {
				m.Nodes[i].Rule = rules[i]
			}
		}
		return m
	}

	const even, odd = "md5 % 2 == 0", "md5 % 2 == 1"
	var all []change
	for copies, few := range map[events.Copies]string{1: "ab", 3: "abc"} {
		many := few + "z"
		for _, c := range []change{
			{name: "join", before: cluster(1, copies, few), after: cluster(2, copies, many)},
			{name: "drain", before: cluster(1, copies, many), after: cluster(2, copies, few)},
			{name: "drain and stop", before: cluster(1, copies, many), after: cluster(2, copies, few), stops: "z"},
			{name: "new rules", before: cluster(1, copies, many, even), after: cluster(2, copies, many, odd)},
			{name: "other copies", before: cluster(1, copies, "abc"), after: cluster(2, 4-copies, "abc")},
			{name: "stop", before: cluster(1, copies, few), after: cluster(1, copies, few), stops: "b"},
			{name: "return", before: cluster(1, copies, few), after: cluster(1, copies, few), off: "b"},
			{name: "return and join", before: cluster(1, copies, few), after: cluster(2, copies, many), off: "b"},
		} {
			c.name = fmt.Sprintf("%s at %d", c.name, copies)
			all = append(all, c)
		}
	}
	return all
}

// mustSucceed reports whether an operation that loses no message has no excuse for failing.
func (c change) mustSucceed(op operation) bool {
	allUp := c.off == "" && c.stops == ""
	drained := c.stops != "" && c.after.Epoch > c.before.Epoch
	replicated := c.before.Copies == 3 && c.after.Copies == 3
	switch {
	case allUp:
		return true
	case op.name == "Page of copies": // it reports every node that does not answer
		return drained
	case op.revert != nil: // it needs the history of a drained node
		return replicated
	}
	return replicated || drained
}

func TestClient_AllKeysOrAnError(t *testing.T) {
	defer debug.SetGCPercent(debug.SetGCPercent(800)) // the collector would take a third of the time
	for _, c := range changes() {
		t.Run(c.name, func(t *testing.T) {
			if testing.Short() && c.name != "return and join at 1" {
				t.Skip("one change is the sample")
			}
			dir := t.TempDir()
			needs.VirtualTime(t, func(t *testing.T) { testChange(t, c, dir) })
		})
	}
}

// run is one execution of an operation.
type run struct {
	operation
	gate    *gate
	mistake mistake
	done    sync.WaitGroup
	keys    []string
	err     error
}

func testChange(t *testing.T, c change, dir string) {
	cluster := newChangingCluster(t, c.before, dir)
	cluster.load("listed/", listedKeys)
	runs := cluster.planRuns(c.before.Copies)
	if c.off != "" {
		cluster.Stop(c.off)
	}

	var held sync.WaitGroup
	for _, r := range runs {
		held.Add(1)
		r.gate.reached = sync.OnceFunc(held.Done)
		r.done.Go(func() {
			defer r.gate.reached()
			cluster.execute(r)
		})
	}
	held.Wait()
	cluster.change(c)

	for _, r := range runs {
		r.gate.open()
	}
	for _, r := range runs {
		r.done.Wait()
	}

	cluster.start(c.after) // all keys must be readable for the check
	restored := cluster.countByFolder()
	for _, r := range runs {
		got, want := len(slices.Compact(slices.Sorted(slices.Values(r.keys)))), listedKeys
		if r.revert != nil {
			got, want = restored[string(r.mistake.prefix)], deletedKeys
		}

		name := fmt.Sprintf("%s, held at request %d, losing infos %v", r.name, r.gate.holdAt, r.gate.losesInfos)
		if r.err == nil && got != want {
			t.Errorf("%s: succeeded with %d of %d keys", name, got, want)
		}
		if r.err != nil && !r.gate.losesInfos && c.mustSucceed(r.operation) {
			t.Errorf("%s: %.300v", name, r.err)
		}
	}
}

// changingCluster is complete nodes with history, on a NATS server in this process.
type changingCluster struct {
	*hosttest.Fixture
	t      *testing.T
	dir    string
	server *server.Server
	admin  *client.Client
}

func newChangingCluster(t *testing.T, m events.Cluster, dir string) *changingCluster {
	s, err := server.NewServer(&server.Options{DontListen: true, NoSigs: true, MaxPayload: maxMessage})
	must(t, err)
	s.Start()
	t.Cleanup(s.Shutdown)

	c := &changingCluster{Fixture: hosttest.New(t), t: t, dir: dir, server: s}
	c.start(m)
	c.AwaitFilled()

	admin, closeAdmin := c.connect(&gate{}, 10*time.Second)
	t.Cleanup(closeAdmin)
	c.admin = admin
	return c
}

// start starts the nodes of m that are not running.
func (c *changingCluster) start(m events.Cluster) {
	config := hosttest.Config(m, "nats://127.0.0.1:1", c.dir)
	config.History = 24 * time.Hour

	var all []host.Options
	for _, n := range config.Nodes {
		if c.Nodes[n.Name] == nil {
			inProcess := []nats.Option{nats.InProcessServer(c.server)}
			all = append(all, host.Options{Config: config, Node: n, NATS: inProcess})
		}
	}
	c.Start(all...)
}

func (c *changingCluster) connect(g *gate, timeout time.Duration) (_ *client.Client, disconnect func()) {
	g.server = c.server
	conn, err := nats.Connect("", nats.InProcessServer(g))
	must(c.t, err)
	cl, err := client.Connect(client.Options{Conn: conn, Timeout: timeout})
	must(c.t, err)
	return cl, func() {
		cl.Close()
		conn.Close()
	}
}

func (c *changingCluster) load(prefix string, n int) (keys [][]byte) {
	for i := range n {
		keys = append(keys, fmt.Append(nil, prefix, i))
	}
	_, err := c.admin.Load(c.t.Context(), func(yield func(client.Item, error) bool) {
		for i := 0; i < n && yield(client.Item{Key: keys[i], Value: keys[i]}, nil); i++ {
		}
	}, func() {})
	must(c.t, err)
	return keys
}

// planRuns returns the runs of all operations: one for each request that the operation makes in a cluster at rest, and
// for a reader some more that cannot fetch the cluster map.
func (c *changingCluster) planRuns(copies events.Copies) (runs []*run) {
	var trials []*run
	for _, op := range operations() {
		trials = append(trials, &run{operation: op, gate: &gate{}})
	}
	c.makeMistakes("trial", trials)

	for _, trial := range trials {
		c.execute(trial)
		must(c.t, trial.err)

		// History is expensive, and each of its steps is a request to every node. One run for each step suffices.
		stride := 1
		if trial.revert != nil {
			stride = int(copies)
		}
		for i := 0; i < trial.gate.sent(); i += stride {
			runs = append(runs, &run{operation: trial.operation, gate: &gate{holdAt: 1 + i}})
			if trial.read != nil && !trial.usesFeed && i%6 == 2 {
				runs = append(runs, &run{operation: trial.operation, gate: &gate{holdAt: 1 + i, losesInfos: true}})
			}
		}
	}
	c.makeMistakes("run", runs)
	return runs
}

// makeMistakes stores and deletes keys for each run that needs a mistake.
func (c *changingCluster) makeMistakes(name string, runs []*run) {
	keys := map[*run][][]byte{}
	for i, r := range runs {
		if r.revert != nil {
			r.mistake.prefix = fmt.Appendf(nil, "%s%d/", name, i)
			keys[r] = c.load(string(r.mistake.prefix), deletedKeys)
		}
	}

	time.Sleep(history.Window)
	before, err := c.admin.Checkpoint(c.t.Context())
	must(c.t, err)
	for r := range keys {
		ctx := client.WithOperation(c.t.Context(), "mistake")
		r.mistake.before = before
		r.mistake.id = client.OperationID(ctx)
		for _, deleted := range c.admin.DeleteMany(ctx, keys[r]) {
			must(c.t, deleted.Err)
		}
	}
	time.Sleep(history.Precision + history.MarkInterval)
}

func (c *changingCluster) execute(r *run) {
	cl, disconnect := c.connect(r.gate, 40*time.Second) // no request may time out while it is held
	defer disconnect()

	if r.read != nil {
		r.keys, r.err = r.read(c.t.Context(), cl, []byte("listed/"))
	} else {
		r.err = r.revert(c.t.Context(), cl, r.mistake)
	}
}

// change executes a change, and waits until all keys have moved.
func (c *changingCluster) change(to change) {
	c.start(to.before)
	c.start(to.after)
	if to.after.Epoch > to.before.Epoch {
		needs.Eventually(c.t, func() error { return c.admin.Apply(c.t.Context(), to.after) })
	}

	isBusy := func(n client.NodeStatus) bool { return !n.Up || n.Info.Misplaced > 0 || len(n.Info.Earlier) > 0 }
	needs.Until(c.t, "the change does not end", func() bool {
		time.Sleep(time.Second)
		status, err := c.admin.Status(c.t.Context())
		return err == nil && !slices.ContainsFunc(status, isBusy)
	})

	if to.stops != "" {
		c.Stop(to.stops)
	}
}

// countByFolder returns the number of keys below each top folder, such as "listed/".
func (c *changingCluster) countByFolder() map[string]int {
	var keys []string
	needs.Eventually(c.t, func() (err error) {
		keys, err = collect(c.admin.List(c.t.Context(), nil), func(k client.Key) []byte { return k.Key })
		return err
	})

	counts := map[string]int{}
	for _, key := range keys {
		counts[key[:strings.Index(key, "/")+1]]++
	}
	return counts
}

func collect[T any](all iter.Seq2[T, error], keyOf func(T) []byte) (keys []string, failed error) {
	for element, err := range all {
		failed = errors.Join(failed, err)
		if key := keyOf(element); err == nil && key != nil {
			keys = append(keys, string(key))
		}
	}
	return keys, failed
}

// readDump counts only the keys that have the right value, which is the key itself.
func readDump(ctx context.Context, c *client.Client, prefix []byte) ([]string, error) {
	return collect(c.Dump(ctx, "", prefix), func(item client.Item) []byte {
		if !bytes.Equal(item.Value, item.Key) {
			return nil
		}
		return item.Key
	})
}

func readPages(ctx context.Context, c *client.Client, l client.Listing) (keys []string, err error) {
	for {
		page, err := c.Page(ctx, l)
		if err != nil {
			return nil, err
		}
		if len(page.Faults) > 0 && page.Faults[0].Node != "" { // a fault without a node does not count as failing
			return nil, page.Faults[0].Err
		}

		for _, k := range page.Keys {
			keys = append(keys, string(k.Key))
			l.After = k.Key
		}
		if !page.More {
			return keys, nil
		}
	}
}

func readMirror(ctx context.Context, c *client.Client, prefix []byte) (keys []string, err error) {
	m, err := c.Mirror(ctx, prefix)
	if err != nil {
		return nil, err
	}
	defer m.Close()

	for key := range m.All() {
		keys = append(keys, string(key))
	}
	return keys, nil
}

func restoreTo(ctx context.Context, c *client.Client, to time.Time, o restore.Options) error {
	plan, err := restore.Prepare(ctx, c, to, o)
	if err != nil {
		return err
	}
	defer plan.Close()

	_, err = plan.Apply(ctx, nil)
	return err
}

func undo(ctx context.Context, c *client.Client, m mistake) error {
	search, err := c.SearchMistakes(ctx, client.RecentOptions{Prefix: m.prefix})
	for err == nil && !search.Done {
		err = search.Next()
	}
	if err != nil {
		return err
	}

	op := search.Find(m.id)
	if op == nil {
		return errors.New("the search has not found the mistake")
	}
	return restoreTo(ctx, c, op.RestoreTo, restore.OperationOptions(*op))
}
