package client_test

import (
	"errors"
	"fmt"
	"slices"
	"testing"

	"dht/client"
	"dht/events"
	"dht/nodes/nodetest/needs"
	"dht/nodes/placement"
)

// eachRoute runs check on a new cluster for each route, with one copy and with three. TCP clients connect to linux.
func eachRoute(t *testing.T, check func(t *testing.T, c *cluster, cl *client.Client)) {
	if testing.Short() {
		t.Skip("slow")
	}
	t.Parallel()
	for _, copies := range []events.Copies{1, 3} {
		for _, route := range []client.Route{client.RouteAuto, client.RouteAddressed, client.RouteBroadcast, "entry"} {
			t.Run(fmt.Sprintf("copies=%d,route=%s", copies, route), func(t *testing.T) {
				t.Parallel()
				c := newClusterWithTCP(t, example(1, copies))
				var cl *client.Client
				if route == "entry" {
					var err error
					cl, err = client.ConnectTCP(t.Context(), c.tcp["linux"], client.Options{Timeout: needs.Patience})
					if err != nil {
						t.Fatal(err)
					}
					defer cl.Close()
				} else {
					cl = c.client(func(o *client.Options) { o.Route = route })
				}
				c.awaitReady(cl)
				check(t, c, cl)
			})
		}
	}
}

// putKeys stores n keys that begin with prefix, and returns them.
func putKeys(t *testing.T, cl *client.Client, prefix string, n int) (keys [][]byte) {
	t.Helper()
	items := make([]client.Item, n)
	for i := range items {
		keys = append(keys, fmt.Append(nil, prefix, i))
		items[i] = client.Item{Key: keys[i], Value: []byte("value")}
	}
	for _, each := range cl.PutMany(t.Context(), items) {
		if each.Err != nil {
			t.Fatalf("put %s: %v", each.Key, each.Err)
		}
	}
	return keys
}

// Each key gets the result that Delete would return, in order, and an invalid key fails alone.
func TestClient_DeleteMany(t *testing.T) {
	eachRoute(t, func(t *testing.T, c *cluster, cl *client.Client) {
		if results := cl.DeleteMany(t.Context(), nil); len(results) != 0 {
			t.Errorf("no keys: %v, want no results", results)
		}
		c.put(cl, "kept", "value")
		present := putKeys(t, cl, "present-", 30)
		keys := slices.Insert(slices.Clone(present), 10, []byte("absent"), nil, make([]byte, events.MaxKey+1))
		results := cl.DeleteMany(t.Context(), keys)
		if len(results) != len(keys) {
			t.Fatalf("%d results for %d keys", len(results), len(keys))
		}
		for i, each := range results {
			status, err := events.StatusDeleted, events.CheckKey(keys[i])
			if err != nil {
				status, err = events.StatusError, events.CodeOf(err)
			} else if string(keys[i]) == "absent" {
				status = events.StatusAbsent
			}
			if !slices.Equal(each.Key, keys[i]) || each.Status != status || !errors.Is(each.Err, err) {
				t.Errorf("result %d: %.20q is %s, %v; want %.20q, %s, %v", i, each.Key, each.Status, each.Err,
					keys[i], status, err)
			}
		}
		for _, each := range cl.GetMany(t.Context(), present) {
			if !errors.Is(each.Err, events.ErrNotFound) {
				t.Errorf("get %s after it was deleted: %q, %v", each.Key, each.Value, each.Err)
			}
		}
		for _, each := range cl.DeleteMany(t.Context(), present) {
			if each.Status != events.StatusAbsent || each.Err != nil {
				t.Errorf("delete %s again: %s, %v; want absent", each.Key, each.Status, each.Err)
			}
		}
		if got := c.get(cl, "kept"); got != "value" {
			t.Errorf("a key that was not listed is %q", got)
		}
	})
}

// A condition applies to each key separately.
func TestClient_DeleteManyIfVersion(t *testing.T) {
	eachRoute(t, func(t *testing.T, c *cluster, cl *client.Client) {
		version := c.put(cl, "a", "1").Version
		c.put(cl, "b", "2")
		results := cl.DeleteMany(t.Context(), [][]byte{[]byte("a"), []byte("b")}, client.IfVersion(version))
		if a := results[0]; a.Status != events.StatusDeleted || a.Err != nil {
			t.Errorf("a, which has the version: %s, %v; want deleted", a.Status, a.Err)
		}
		if b := results[1]; b.Status != events.StatusUnchanged || !errors.Is(b.Err, events.ErrRefused) {
			t.Errorf("b, which has another: %s, %v; want unchanged", b.Status, b.Err)
		}
		if got := c.get(cl, "b"); got != "2" {
			t.Errorf("b is %q, want 2", got)
		}
	})
}

// Keys beyond the first batch are deleted too.
func TestClient_DeleteManyBatches(t *testing.T) {
	if testing.Short() {
		t.Skip("slow")
	}
	t.Parallel()
	cl := newClusterWithTCP(t, example(1, 1)).client()
	keys := putKeys(t, cl, "key-", events.MaxEntries+10)
	for i, each := range cl.DeleteMany(t.Context(), keys) {
		if !slices.Equal(each.Key, keys[i]) || each.Status != events.StatusDeleted || each.Err != nil {
			t.Fatalf("delete %s: %s is %s, %v; want deleted", keys[i], each.Key, each.Status, each.Err)
		}
	}
	for key, err := range cl.List(t.Context(), nil) {
		t.Fatalf("%s is still listed: %v", key.Key, err)
	}
}

// With one copy only the keys of the node that is down fail, and they keep their values. With three, none fails.
func TestClient_DeleteManyNodeDown(t *testing.T) {
	eachRoute(t, func(t *testing.T, c *cluster, cl *client.Client) {
		m, err := placement.New(c.clusterMap)
		if err != nil {
			t.Fatal(err)
		}
		keys := append(putKeys(t, cl, "key-", 30), []byte(c.keyOf("mac", 0)))
		c.put(cl, c.keyOf("mac", 0), "value")
		survives := func(key []byte) bool { return m.Copies() == 1 && m.NodeName(m.Owners(key, nil)[0]) == "mac" }
		c.kill("mac")
		c.awaitDown("mac")
		for _, each := range cl.DeleteMany(t.Context(), keys) {
			status, err := events.StatusDeleted, error(nil)
			if survives(each.Key) {
				status, err = events.StatusError, events.ErrOwnerOffline
			}
			if each.Status != status || !errors.Is(each.Err, err) {
				t.Errorf("delete %s: %s, %v; want %s, %v", each.Key, each.Status, each.Err, status, err)
			}
		}
		c.start("mac")
		c.awaitReady(cl)
		c.until(func() bool {
			return !slices.ContainsFunc(cl.GetMany(t.Context(), keys), func(each client.Each) bool {
				if survives(each.Key) {
					return string(each.Value) != "value"
				}
				return !errors.Is(each.Err, events.ErrNotFound)
			})
		}, "after mac has returned, the keys are not as DeleteMany reported")
	})
}
