package integration_test

import (
	"bytes"
	"crypto/rand"
	"errors"
	"fmt"
	"iter"
	"maps"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"dht/client"
	"dht/client/dhttest"
	"dht/client/restore"
	"dht/configs"
	"dht/events"
	"dht/nodes/nodetest/needs"
)

func TestMain(m *testing.M) {
	needs.Isolate()
	needs.Overlap()
	os.Exit(m.Run())
}

// fixture is a cluster of three nodes with history.
type fixture struct {
	*testing.T
	*dhttest.Cluster
	c      *client.Client
	config *configs.Config
}

func start(t *testing.T, copies int) *fixture {
	if testing.Short() {
		t.Skip("starts a cluster")
	}
	f := &fixture{T: t}
	f.Cluster = dhttest.NewCluster(t, 3, dhttest.Copies(copies), func(c *configs.Config) {
		c.History, f.config = time.Hour, c
	})
	f.c = f.Client()
	return f
}

func (f *fixture) check(_ any, err error) {
	f.Helper()
	if err != nil {
		f.Fatal(err)
	}
}

func (f *fixture) put(key, value string, opts ...client.Option) {
	f.Helper()
	f.check(f.c.Put(f.Context(), []byte(key), []byte(value), opts...))
}

func (f *fixture) delete(key string) {
	f.Helper()
	f.check(f.c.Delete(f.Context(), []byte(key)))
}

func (f *fixture) checkpoint() time.Time {
	f.Helper()
	now, err := f.c.Checkpoint(f.Context())
	f.check(nil, err)
	return now
}

// revisions returns the history of a key, the newest first, without the attempts that a coordinator has repeated. Such
// an attempt is unconfirmed, and the next revision has its value. Any other unconfirmed revision fails the test.
func (f *fixture) revisions(key string) (confirmed []client.Revision) {
	f.Helper()
	h, err := f.c.History(f.Context(), []byte(key), 0)
	f.check(nil, err)

	for _, r := range h.Revisions {
		switch n := len(confirmed); {
		case !r.Unconfirmed:
			confirmed = append(confirmed, r)
		case n == 0 || !bytes.Equal(r.Value, confirmed[n-1].Value):
			f.Errorf("the write of %q is unconfirmed, and was not repeated", r.Value)
		}
	}
	return confirmed
}

func (f *fixture) prepare(to time.Time, o restore.Options) *restore.Plan {
	f.Helper()
	p, err := restore.Prepare(f.Context(), f.c, to, o)
	f.check(nil, err)
	f.Cleanup(p.Close)
	return p
}

func (f *fixture) restore(to time.Time, o restore.Options) restore.Result {
	f.Helper()
	r, err := f.prepare(to, o).Apply(f.Context(), nil)
	f.check(nil, err)
	return r
}

// collect returns the values of items, followed by their expiry times if they have any.
func (f *fixture) collect(items iter.Seq2[client.Item, error]) map[string]string {
	f.Helper()
	values := map[string]string{}
	for item, err := range items {
		f.check(nil, err)
		if values[string(item.Key)] = string(item.Value); item.Expires != 0 {
			values[string(item.Key)] += fmt.Sprint(" until ", item.Expires)
		}
	}
	return values
}

func (f *fixture) dump(prefix string) map[string]string {
	f.Helper()
	return f.collect(f.c.Dump(f.Context(), "", []byte(prefix)))
}

func (f *fixture) expect(prefix string, want map[string]string) {
	f.Helper()
	if got := f.dump(prefix); !maps.Equal(got, want) {
		f.Fatalf("got %d keys, want %d:\n%.300q\n%.300q", len(got), len(want), fmt.Sprint(got), fmt.Sprint(want))
	}
}

func TestRestore_OptionsAndUndo(t *testing.T) {
	t.Parallel()
	f := start(t, 3)
	for _, key := range []string{"same", "changed", "deleted", "locked"} {
		f.put(key, "old")
	}
	f.put("session", "old", client.TTL(time.Hour))
	before, to := f.dump(""), f.checkpoint()
	f.put("changed", "new")
	f.put("created", "new")
	f.put("locked", "new", client.TTL(time.Hour))
	f.delete("deleted")
	f.delete("session")
	after := f.dump("")

	if p := f.prepare(to, restore.Options{}); len(p.Steps()) != 2 || p.Unchanged != 1 || p.Newer != 1 || p.Expiring != 2 {
		t.Errorf("plan: %+v, want 2 steps, 1 unchanged, 1 newer and 2 expiring", p)
	}
	first := f.restore(to, restore.Options{})
	f.expect("", map[string]string{"same": "old", "changed": "old", "deleted": "old", "created": "new",
		"locked": after["locked"]})
	all := restore.Options{Delete: true, Expiring: true}
	f.restore(to, all)
	f.expect("", before)
	f.restore(first.Undo, all)
	f.expect("", after)
}

func TestRestore_LeavesConflictsAlone(t *testing.T) {
	t.Parallel()
	f := start(t, 3)
	for _, key := range []string{"a", "b", "d"} {
		f.put(key, "old")
	}
	to := f.checkpoint()
	f.delete("a")
	for _, key := range []string{"b", "c", "d"} {
		f.put(key, "new")
	}
	p := f.prepare(to, restore.Options{Delete: true})
	for _, key := range []string{"a", "b", "c"} {
		f.put(key, "theirs")
	}
	for range 2 {
		r, err := p.Apply(t.Context(), nil)
		if !errors.Is(err, events.ErrConditionFailed) || fmt.Sprintf("%s", r.Conflicts) != "[a b c]" || r.Restored != 1 {
			t.Errorf("Apply = %+v, %v; want three conflicts and one restored", r, err)
		}
		f.expect("", map[string]string{"a": "theirs", "b": "theirs", "c": "theirs", "d": "old"})
	}
}

// Of the two nodes that stored a write, one is down. The others cannot know whether it was acknowledged.
func TestRestore_DoesNotDeleteUncertainKeys(t *testing.T) {
	t.Parallel()
	f := start(t, 3)
	f.put("certain", "old", client.Level(events.LevelAll))
	f.Nodes[2].Stop()
	needs.Eventually(t, func() error { _, err := f.c.Put(t.Context(), []byte("k"), []byte("v")); return err })
	to := f.checkpoint().Add(2500 * time.Millisecond)
	needs.Until(t, "the checkpoint does not pass the restore time", func() bool { return f.checkpoint().After(to) })
	f.Nodes[2].Start()
	f.delete("certain")
	f.Nodes[1].Stop()
	f.c = f.Client()
	_, err := f.prepare(to, restore.Options{Delete: true}).Apply(t.Context(), nil)
	if u := (*client.UncertainError)(nil); !errors.As(err, &u) || fmt.Sprintf("%s", u.Keys) != "[k]" {
		t.Errorf("Apply: %v, want k to be uncertain", err)
	}
	f.expect("", map[string]string{"certain": "old", "k": "v"})
}

func TestRestore_ExtremeKeysAndValues(t *testing.T) {
	t.Parallel()
	f := start(t, 1)
	tcp, err := client.ConnectTCP(t.Context(), f.Nodes[0].Redis, client.Options{})
	f.check(nil, err)
	defer tcp.Close()
	want := map[string]string{"empty": "", "\x00\n": "\xff\n"}
	for i := range byte(5) { // more than a plan keeps in memory
		value := make([]byte, events.MaxValue)
		f.check(rand.Read(value))
		want[strings.Repeat("\xff", events.MaxKey-1)+string('0'+i)] = string(value)
	}
	want[strings.Repeat("\xff", events.MaxKey)] = "last"
	for key, value := range want {
		f.put(key, value)
	}
	to := f.checkpoint()
	for _, f.c = range []*client.Client{f.c, tcp} {
		for key, value := range want {
			f.delete(key)
			h, err := f.c.History(t.Context(), []byte(key), 2)
			if err != nil || len(h.Revisions) != 2 || !h.Revisions[0].Deleted || string(h.Revisions[1].Value) != value {
				t.Fatalf("history of %.10q: %d revisions, %v; want the delete and the value",
					key, len(h.Revisions), err)
			}
		}
		f.restore(to, restore.Options{})
		f.expect("", want)
	}
}

func TestCheckpoint_SeparatesAdjacentWrites(t *testing.T) {
	t.Parallel()
	f := start(t, 3)
	var times []time.Time
	for i := range 30 {
		f.put("k", fmt.Sprint(i))
		times = append(times, f.checkpoint())
	}
	revisions := f.revisions("k")
	if len(revisions) != len(times) {
		t.Fatalf("%d revisions, want one for each put", len(revisions))
	}
	slices.Reverse(revisions)
	for i := range times {
		for _, at := range []time.Time{times[i], revisions[i].Time} {
			if got := f.collect(f.c.DumpAt(t.Context(), at, client.DumpAtOptions{}))["k"]; got != fmt.Sprint(i) {
				t.Errorf("value %d is %q at %v from its checkpoint", i, got, at.Sub(times[i]))
			}
		}
	}
}

func TestHistory_OwnerDown(t *testing.T) {
	t.Parallel()
	f := start(t, 1)
	r, err := f.c.Put(t.Context(), []byte("k"), nil)
	f.check(nil, err)
	to := f.checkpoint()
	f.Nodes[slices.IndexFunc(f.Nodes, func(n *dhttest.Node) bool { return n.Name == r.Node })].Stop()
	c := f.Client()
	if _, err := c.History(t.Context(), r.Key, 0); !errors.Is(err, events.ErrOwnerOffline) {
		t.Errorf("History: %v, want owner-offline", err)
	}
	for _, err = range c.DumpAt(t.Context(), to, client.DumpAtOptions{}) {
	}
	if !errors.Is(err, events.ErrOwnerOffline) {
		t.Errorf("DumpAt: %v, want owner-offline", err)
	}
}
