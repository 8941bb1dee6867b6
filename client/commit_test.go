package client_test

import (
	"errors"
	"fmt"
	"strings"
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
