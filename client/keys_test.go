package client_test

import (
	"errors"
	"fmt"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"dht/client"
	"dht/events"
	"dht/nodes/nodetest"
)

// listOnce lists the keys of the cluster, and fails the test if a key is repeated or out of order.
func listOnce(t *testing.T, cl *client.Client, prefix string) (keys []string, failed error) {
	t.Helper()
	for k, err := range cl.List(t.Context(), []byte(prefix)) {
		if err != nil {
			failed = errors.Join(failed, err)
			continue
		}
		if len(k.Nodes) == 0 || k.Node != k.Nodes[0] || len(keys) > 0 && string(k.Key) <= keys[len(keys)-1] {
			t.Errorf("%q is listed on %q, %v, after %q", k.Key, k.Node, k.Nodes, keys[max(0, len(keys)-1)])
		}
		keys = append(keys, string(k.Key))
	}
	return keys, failed
}

// Each key is listed once, also page by page, as long as a majority of its owners is up. A key that was deleted while
// an owner was down is not listed, although that owner still stores it.
func TestClient_List(t *testing.T) {
	if testing.Short() {
		t.Skip("slow")
	}
	t.Parallel()
	c := newCluster(t, example(1, 3))
	writer := c.client()
	cl := c.client(func(o *client.Options) { o.Timeout = 0 }) // the default: its listings wait for nodes that are down
	c.awaitReady(writer)
	c.awaitReady(cl)
	var want []string
	for i := range 9 {
		want = append(want, fmt.Sprint("k", i))
		c.put(writer, want[i], "v", client.Level(events.LevelAll))
	}
	check := func(down string, fails bool) {
		t.Helper()
		if got, err := listOnce(t, cl, ""); !slices.Equal(got, want) || errors.Is(err, events.ErrOwnerOffline) != fails {
			t.Errorf("with %s down: %v, %v; want %v", down, got, err, want)
		}
		var got []string
		for l, more := (client.Listing{Once: true, Limit: 2}), true; more; {
			page, err := cl.Page(t.Context(), l)
			if err != nil || len(page.Keys) == 0 || len(page.Keys) > 2 || (len(page.Faults) > 0) != fails {
				t.Fatalf("with %s down, after %q: %+v, %v", down, l.After, page, err)
			}
			for _, k := range page.Keys {
				got = append(got, string(k.Key))
			}
			more, l.After = page.More, page.Keys[len(page.Keys)-1].Key
		}
		if !slices.Equal(got, want) {
			t.Errorf("with %s down, by pages: %v, want %v", down, got, want)
		}
	}
	check("no node", false)
	c.kill("mac")
	check("mac", false)
	if _, err := writer.Delete(t.Context(), []byte("k4")); err != nil {
		t.Fatal(err)
	}
	want = slices.DeleteFunc(want, func(key string) bool { return key == "k4" })
	c.start("mac")
	check("mac no longer", false)
	c.kill("linux")
	c.kill("mac")
	check("two of three", true)
}

// The refusal of a node that refills is no answer: the listing needs both other owners, and waits for a slow one.
func TestClient_ListBesideRefillingNode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const timeout = 4 * time.Second
		p := &inProcess{Cluster: nodetest.NewCluster(t, nodetest.Three(1, 3))}
		p.forge = func(op events.Op, to string) []string {
			switch {
			case op == events.OpKeys && to == "mac":
				return []string{string(events.AppendAnswers(nil, p.Nodes["mac"].Refuse(events.ErrBusy)))}
			case op == events.OpKeys && to == "android":
				time.Sleep(timeout / 2) // virtual time
			}
			return nil
		}
		cl := newBroadcaster(t, p, client.Options{Timeout: timeout})

		for _, err := range cl.List(t.Context(), nil) {
			t.Errorf("with two of three owners: %v", err)
		}

		p.silent = "linux"
		if page, _ := cl.Page(t.Context(), client.Listing{Once: true}); len(page.Faults) != 2 {
			t.Errorf("with one of three owners, the faults are %v, want those of linux and mac", page.Faults)
		}
	})
}
