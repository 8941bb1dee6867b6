package client_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"dht/client"
	"dht/events"
	"dht/nodes/nodetest/needs"
)

// threeKeys returns a key of each node.
func (c *cluster) threeKeys() (linux, mac, android []byte) {
	return []byte(c.keyOf("linux", 0)), []byte(c.keyOf("mac", 0)), []byte(c.keyOf("android", 0))
}

func TestCommit(t *testing.T) {
	t.Parallel()
	for _, copies := range []events.Copies{1, 3} {
		c := newCluster(t, example(1, copies))
		cl := c.client()
		order, stock, hold := c.threeKeys()
		stocked := c.put(cl, string(stock), "5")
		place := []client.Entry{
			client.AddEntry(stock, -1, client.IfPresent()),
			client.PutEntry(order, nil, client.IfAbsent()),
			client.PutEntry(hold, []byte("book"), client.TTL(time.Hour)),
		}
		if err := cl.Commit(t.Context(), place...); err != nil {
			t.Fatal(err)
		}

		// Each of these fails for its last entry, and changes nothing.
		for key, failing := range map[string]client.Entry{
			string(order): client.DeleteEntry(order, client.IfAbsent()),
			string(stock): client.AddEntry(stock, 1, client.IfVersion(stocked.Version)),
			"missing":     client.CheckEntry([]byte("missing"), client.IfPresent()),
		} {
			err := cl.Commit(t.Context(), client.DeleteEntry(hold), failing)
			failed, ok := errors.AsType[*client.ConditionError](err)
			if !ok || string(failed.Key) != key || !errors.Is(err, events.ErrConditionFailed) {
				t.Errorf("got %v, want a failed condition on %s", err, key)
			}
		}
		err := cl.Commit(t.Context(), client.DeleteEntry(stock), client.AddEntry(hold, 1))
		if !errors.Is(err, events.ErrNotNumber) {
			t.Errorf("got %v, want that the hold is no number", err)
		}

		held, err := cl.Get(t.Context(), hold)
		if err != nil || held.Expires == 0 || c.get(cl, string(stock)) != "4" || c.get(cl, string(order)) != "" {
			t.Errorf("the hold is %+v, %v, and the stock %s", held, err, c.get(cl, string(stock)))
		}

		before, _ := cl.Get(t.Context(), stock)
		err = cl.Commit(t.Context(), client.CheckEntry(stock, client.IfPresent()),
			client.DeleteEntry(hold, client.IfVersion(held.Version)))
		if _, gone := cl.Get(t.Context(), hold); err != nil || !errors.Is(gone, events.ErrNotFound) {
			t.Errorf("got %v, and then %v; want the hold deleted", err, gone)
		}
		if after, _ := cl.Get(t.Context(), stock); after.Version != before.Version {
			t.Errorf("a check has changed the stock to %q", after.Value)
		}

		// The version of a delete is not that of a value.
		deleted, _ := cl.Delete(t.Context(), order)
		err = cl.Commit(t.Context(), client.PutEntry(order, nil, client.IfVersion(deleted.Version)))
		if !errors.Is(err, events.ErrConditionFailed) {
			t.Errorf("with the version of a tombstone: got %v, want a failed condition", err)
		}
	}
}

// A message with an invalid entry changes nothing.
func TestCommit_InvalidEntries(t *testing.T) {
	t.Parallel()
	c := newCluster(t, example(1, 1))
	conn := c.connect()
	for entry, want := range map[string]string{
		`{"key":"first","update":"delete"}`:                           "an earlier entry has the same key (entry 2)",
		`{"key":"k","value":"v"}`:                                     `"update" must be`,
		`{"key":"k","update":"append","value":"v"}`:                   `"update" must be`,
		`{"key":"k","update":"set"}`:                                  "has no value",
		`{"key":"k","update":"set"}` + "\nraw":                        "has no value",
		`{"key":"k","update":"check"}`:                                "needs a condition",
		`{"key":"k","update":"check","if":"lasting"}`:                 `"if" must be`,
		`{"key":"k","update":"check","if":"version"}`:                 "must be sent together",
		`{"key":"k","update":"set","value":"v","old":true}`:           `"old"`,
		`{"key":"k","update":"set","value":"v","level":"one"}`:        `"level"`,
		`{"key":"k","update":"set","value":"v","x-intents":true}`:     `"x-intents"`,
		`{"key":"k","update":"set","value":"v","expires":1800000000}`: "seconds",
		`{"key":"","update":"delete"}`:                                "(entry 2)",
	} {
		message := `{"key":"first","update":"set","value":"v"}` + "\n" + entry
		reply, err := conn.Request("dht.any.commit", []byte(message), needs.Patience)
		if err != nil || !strings.Contains(reply.Header.Get("Nats-Service-Error"), want) {
			t.Errorf("%s: got %v, %v; want an error with %q", entry, reply.Header, err, want)
		}
	}

	if _, err := c.client().Get(t.Context(), []byte("first")); !errors.Is(err, events.ErrNotFound) {
		t.Errorf("the first key: %v, want it absent", err)
	}
}

func TestCommit_Refused(t *testing.T) {
	t.Parallel()
	everyMatch := newCluster(t, example(1, events.EveryMatch))
	err := everyMatch.client().Commit(t.Context(), client.DeleteEntry([]byte("a")), client.DeleteEntry([]byte("b")))
	if events.SubcodeOf(err) != events.SubcodeNotAtomic {
		t.Errorf("at every-match: got %v, want not-atomic", err)
	}

	c := newCluster(t, example(1, 1))
	cl := c.client()
	var many []client.Entry
	for i := range events.MaxEntries + 1 {
		many = append(many, client.PutEntry(fmt.Append(nil, i), nil))
	}
	if err := cl.Commit(t.Context(), many...); !errors.Is(err, events.ErrTooLarge) {
		t.Errorf("too many keys: got %v", err)
	}
	if err := cl.Commit(t.Context(), many[1:]...); err != nil {
		t.Errorf("the most keys: got %v", err)
	}

	linux, mac, _ := c.threeKeys()
	c.kill("mac")
	c.awaitDown("mac")
	err = cl.Commit(t.Context(), client.PutEntry(linux, nil), client.PutEntry(mac, nil))
	if _, absent := cl.Get(t.Context(), linux); !errors.Is(err, events.ErrOwnerOffline) || absent == nil {
		t.Errorf("without mac: got %v, and the other key is stored: %v", err, absent == nil)
	}
}

// Each node serves the requests of its own NATS server's clients.
func TestAny_OwnNodeServes(t *testing.T) {
	t.Parallel()
	c := newCluster(t, example(1, 3))
	for name, node := range c.up {
		conn, err := nats.Connect(node.NATSAddr())
		if err != nil {
			t.Fatal(err)
		}
		defer conn.Close()

		// The reply to a commit names the node that has served it.
		inRow := 0
		needs.Until(t, name+" serves 20 requests in a row", func() bool {
			for ; inRow < 20; inRow++ {
				reply, err := conn.Request("dht.any.commit", []byte(`{"key":"k","update":"check","if":"absent"}`), needs.Patience)
				if err != nil || !strings.Contains(string(reply.Data), `"node":"`+name+`"`) {
					inRow = 0
					return false
				}
			}
			return true
		})
	}
}

// clientsByRoute returns a client for each way by which a commit can reach a node.
func (c *cluster) clientsByRoute() map[string]*client.Client {
	entry, err := client.ConnectTCP(c.t.Context(), c.tcp["mac"], client.Options{Timeout: needs.Patience})
	if err != nil {
		c.t.Fatal(err)
	}
	c.t.Cleanup(func() { entry.Close() })

	all := map[string]*client.Client{"one node": entry}
	for _, route := range []client.Route{client.RouteAuto, client.RouteAddressed, client.RouteBroadcast} {
		all["route "+string(route)] = c.client(func(o *client.Options) { o.Route = route })
	}
	return all
}

// Concurrent commits of one client do not share a message.
func TestCommit_ByEachRoute(t *testing.T) {
	t.Parallel()
	c := newClusterWithTCP(t, example(1, 1))
	a, b, missing := c.threeKeys()

	const callers = 8
	total := 0
	for route, cl := range c.clientsByRoute() {
		var commits sync.WaitGroup
		for range callers {
			commits.Go(func() {
				if err := cl.Commit(t.Context(), client.AddEntry(a, 1), client.AddEntry(b, -1)); err != nil {
					t.Errorf("%s: %v", route, err)
				}
			})
		}
		commits.Wait()

		total += callers
		gotA, gotB := c.get(cl, string(a)), c.get(cl, string(b))
		if gotA != fmt.Sprint(total) || gotB != fmt.Sprint(-total) {
			t.Errorf("%s: got %s and %s after %d commits", route, gotA, gotB, total)
		}

		err := cl.Commit(t.Context(), client.DeleteEntry(a), client.CheckEntry(missing, client.IfPresent()))
		if failed, ok := errors.AsType[*client.ConditionError](err); !ok || !bytes.Equal(failed.Key, missing) {
			t.Errorf("%s: got %v, want a failed condition on %s", route, err, missing)
		}

		half := make([]byte, events.MaxValue*2/3)
		err = cl.Commit(t.Context(), client.PutEntry(a, half), client.PutEntry(b, half))
		if !errors.Is(err, events.ErrTooLarge) {
			t.Errorf("%s: got %v, want that the commit is too large", route, err)
		}
	}
}

// The message of a commit that has timed out is delivered only after another client's write.
func TestCommit_ReplacesNoLaterWrite(t *testing.T) {
	t.Parallel()
	for _, copies := range []events.Copies{1, 3} {
		c := newCluster(t, example(1, copies))
		cl := c.client(func(o *client.Options) { o.Route = client.RouteAddressed })
		c.put(cl, "price", "first")
		conn := c.connect()
		sent, err := conn.SubscribeSync("dht.node.*.update")
		if err := errors.Join(err, conn.Flush()); err != nil {
			t.Fatal(err)
		}

		// The condition lets the test capture a message that has had no effect. On a busy machine, the commit may time
		// out unsent, or be sent before its server knows of the subscription.
		var delayed *nats.Msg
		needs.Eventually(t, func() error {
			ctx, cancel := context.WithTimeout(t.Context(), 300*time.Millisecond)
			defer cancel()
			_ = cl.Commit(ctx, client.PutEntry([]byte("price"), []byte("old")),
				client.CheckEntry([]byte("go"), client.IfPresent()))
			<-ctx.Done()
			delayed, err = sent.NextMsg(time.Second)
			return err
		})

		c.put(cl, "go", "")
		c.put(cl, "price", "later")
		reply, err := conn.Request(delayed.Subject, delayed.Data, needs.Patience)
		if err != nil || !bytes.Contains(reply.Data, []byte(`"code":"late"`)) || c.get(cl, "price") != "later" {
			t.Errorf("copies = %v: got %v, %v, and the price %s", copies, reply, err, c.get(cl, "price"))
		}
	}
}

// commitOnBus sends entries to dht.any.commit.
func commitOnBus(t *testing.T, conn *nats.Conn, entries ...string) (a events.Answer) {
	reply, err := conn.Request("dht.any.commit", []byte(strings.Join(entries, "\n")), needs.Patience)
	if err == nil {
		_, err = events.NextAnswer(reply.Data, &a)
	}
	if err != nil {
		t.Error(err)
	}
	return a
}

func TestCommit_Results(t *testing.T) {
	t.Parallel()
	for name, tt := range map[string]struct {
		copies events.Copies
		owners [3]string
	}{
		"one owner":    {1, [3]string{"mac", "mac", "mac"}},
		"three owners": {1, [3]string{"linux", "mac", "android"}},
		"three copies": {3, [3]string{"linux", "mac", "android"}},
	} {
		c := newCluster(t, example(1, tt.copies))
		cl, conn := c.client(), c.connect()
		keys := []string{c.keyOf(tt.owners[0], 0), c.keyOf(tt.owners[1], 1), c.keyOf(tt.owners[2], 2)}
		c.put(cl, keys[1], "9007199254740992", client.TTL(time.Hour))
		c.put(cl, keys[2], "checked")
		set := fmt.Sprintf(`{"key":%q,"update":"set","value":"v","x-ttl":3600000,"x-versions":true}`, keys[0])
		add := fmt.Sprintf(`{"key":%q,"update":"add","value":"1"}`, keys[1])
		check := fmt.Sprintf(`{"key":%q,"update":"check","if":"present"}`, keys[2])

		got := commitOnBus(t, conn, set, add, check).Results
		want := make([]events.EntryResult, len(keys))
		for i, key := range keys {
			r, _ := cl.Get(t.Context(), []byte(key))
			want[i] = events.EntryResult{Version: r.Version, Expires: r.Expires}
		}
		want[1].Sum = "9007199254740993"
		if !slices.Equal(got, want) {
			t.Errorf("%s: got %v, want %v", name, got, want)
		}

		got = commitOnBus(t, conn, set).Results
		if r, _ := cl.Get(t.Context(), []byte(keys[0])); len(got) != 1 || got[0].Version != r.Version {
			t.Errorf("%s: one key: got %v, want the version %v", name, got, r.Version)
		}

		want = []events.EntryResult{{Expires: want[1].Expires, Sum: "9007199254740994"}, {}}
		if got := commitOnBus(t, conn, add, check).Results; !slices.Equal(got, want) {
			t.Errorf("%s: without x-versions: got %v, want %v", name, got, want)
		}

		late := commitOnBus(t, conn, add, `{"key":"k","update":"delete","x-cutoff":1}`)
		if late.Code != events.ErrLate {
			t.Errorf("%s: after the cutoff: got %+v", name, late)
		}
	}
}

// Commits of one key are combined. Only the last may get the version that a condition accepts.
func TestCommit_VersionsOfABusyKey(t *testing.T) {
	t.Parallel()
	c := newClusterWithTCP(t, example(1, 3))
	cl, conn := c.client(), c.connect()
	c.awaitReady(cl)

	versions := make([]events.Version, 40) // by sum
	var commits sync.WaitGroup
	for i := range versions {
		commits.Go(func() {
			a := commitOnBus(t, conn, `{"key":"stock","update":"add","value":"1","x-versions":true}`,
				fmt.Sprintf(`{"key":"order/%d","update":"set","value":""}`, i))
			if len(a.Results) != 2 {
				t.Errorf("got %+v", a)
				return
			}
			sum, _ := strconv.Atoi(a.Results[0].Sum)
			versions[sum-1] = a.Results[0].Version
		})
	}
	commits.Wait()

	current, _ := cl.Get(t.Context(), []byte("stock"))
	rising := slices.IsSortedFunc(versions, events.Version.Compare) && len(slices.Compact(slices.Clone(versions))) == 40
	if !rising || versions[39] != current.Version {
		t.Errorf("got %v, want that they rise to %v", versions, current.Version)
	}
}

func TestMirror_SeesItsOwnCommits(t *testing.T) {
	t.Parallel()
	for _, copies := range []events.Copies{1, 3} {
		c := newClusterWithTCP(t, example(1, copies))
		cl := c.client()
		c.awaitReady(cl)
		m, err := cl.Mirror(t.Context(), []byte("m/"))
		if err != nil {
			t.Fatal(err)
		}

		text, count, checked := []byte("m/text"), []byte("m/count"), []byte("m/checked")
		c.put(cl, string(checked), "stays")
		for i := range needs.Many(50) {
			fresh, old := fmt.Appendf(nil, "m/%d", i+1), fmt.Appendf(nil, "m/%d", i)
			err := cl.Commit(t.Context(), client.PutEntry([]byte("elsewhere"), nil),
				client.PutEntry(text, fresh, client.TTL(time.Hour)), client.AddEntry(count, 1),
				client.PutEntry(fresh, nil), client.DeleteEntry(old), client.CheckEntry(checked, client.IfPresent()))

			got := map[string]string{}
			for key, value := range m.All() {
				got[string(key)] = string(value)
			}
			want := map[string]string{"m/text": string(fresh), "m/count": fmt.Sprint(i + 1), string(fresh): "",
				"m/checked": "stays"}
			if err != nil || !maps.Equal(got, want) {
				t.Fatalf("copies = %v: got %v after %v, want %v", copies, got, err, want)
			}

			mirrored, _ := m.Item(text)
			stored, _ := cl.Get(t.Context(), text)
			if mirrored.Version != stored.Version || mirrored.Expires != stored.Expires {
				t.Fatalf("copies = %v: the mirror has %+v, and the cluster %+v", copies, mirrored, stored)
			}
		}
	}
}
