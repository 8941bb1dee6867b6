package client_test

import (
	"errors"
	"fmt"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"dht/client"
	"dht/events"
	"dht/nodes/nodetest"
	"dht/nodes/placement"
)

// TestClient_Apply applies a new map to running nodes. They report their progress until every key is on its new owners.
func TestClient_Apply(t *testing.T) {
	if testing.Short() {
		t.Skip("nodes wait several seconds before they drop moved keys")
	}
	t.Parallel()
	swapped := example(2, 1)
	swapped.Nodes[0].Rule = "md5 % 2 == 1"
	for name, test := range map[string]struct {
		before, after events.Cluster
		total         int // number of copies that must move
	}{
		"another rule":             {example(1, 1), swapped, 300},
		"from one copy to three":   {example(1, 1), example(2, 3), 600},
		"from three copies to one": {example(1, 3), example(2, 1), 600},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			c := newCluster(t, test.before)
			cl := c.client()
			c.awaitReady(cl)
			for i := range movingKeys {
				// At the default level, the new map can overtake the third copy, which then never has to move.
				c.put(cl, fmt.Sprint("key ", i), "x", client.Level(events.LevelAll))
			}
			if err := cl.Apply(t.Context(), test.after); err != nil {
				t.Fatal(err)
			}
			total := awaitMoves(t, cl, test.after)
			if total != test.total {
				t.Errorf("%d copies were reported to move, want %d", total, test.total)
			}
			checkPlacement(t, cl, test.after, movingKeys)
		})
	}
}

func mapOf(t *testing.T, clusterMap events.Cluster) *placement.Map {
	t.Helper()
	m, err := placement.New(clusterMap)
	if err != nil {
		t.Fatal(err)
	}
	return m
}

// movingKeys is the number of keys stored before a change of map.
const movingKeys = 300

// awaitMoves waits until a change of map is complete, and returns how many copies had to move. It checks that every key
// is listed exactly once meanwhile.
func awaitMoves(t *testing.T, cl *client.Client, to events.Cluster) (total int) {
	t.Helper()
	tick := time.NewTicker(100 * time.Millisecond)
	defer tick.Stop()
	for polls := 0; ; {
		change, err := cl.Moving(t.Context())
		switch {
		case err != nil:
			t.Fatal(err)
		case change.Keys > change.Total || change.Keys > 0 && change.Bytes == 0:
			t.Fatalf("inconsistent progress: %+v", change)
		case change.Map.Epoch == to.Epoch && len(change.Left) == 0:
			return total
		}
		total = max(total, change.Total)
		if polls++; polls%6 == 1 { // a listing costs more than a progress request
			if keys, err := listOnce(t, cl, ""); err != nil || len(keys) != movingKeys {
				t.Errorf("meanwhile %d keys are listed, %v; want %d", len(keys), err, movingKeys)
			}
		}
		<-tick.C
	}
}

// checkPlacement checks that each key is stored on its owners and on no other node.
func checkPlacement(t *testing.T, cl *client.Client, clusterMap events.Cluster, keys int) {
	t.Helper()
	m := mapOf(t, clusterMap)
	held := 0
	for key, err := range cl.Keys(t.Context(), "", nil) {
		if err != nil {
			t.Fatal(err)
		}
		if held++; m.Ordinal(m.Index(key.Node), key.Key) == 0 {
			t.Errorf("%s still holds %q", key.Node, key.Key)
		}
	}
	if want := keys * int(clusterMap.Copies); held != want {
		t.Errorf("there are %d copies, want %d", held, want)
	}
}

// TestClient_ApplyOnce checks that epochs cannot be skipped, and that only one of two competing changes succeeds.
func TestClient_ApplyOnce(t *testing.T) {
	if testing.Short() {
		t.Skip("slow")
	}
	t.Parallel()
	c := newCluster(t, example(1, 1))
	cl := c.client()
	if err := cl.Apply(t.Context(), example(3, 1)); !errors.Is(err, events.ErrStaleMap) {
		t.Errorf("epoch 3 after 1: %v, want stale-map", err)
	}
	var wait sync.WaitGroup
	rivals, failed := []events.Cluster{example(2, 2), example(2, 3)}, make([]error, 2)
	for i := range rivals {
		wait.Go(func() {
			for failed[i] = events.ErrBusy; errors.Is(failed[i], events.ErrBusy); { // busy with the other change
				failed[i] = cl.Apply(t.Context(), rivals[i])
			}
		})
	}
	wait.Wait()
	winner := slices.Index(failed, nil)
	if winner < 0 {
		t.Fatalf("both changes failed: %v", failed)
	}
	if err := failed[1-winner]; !errors.Is(err, events.ErrSuperseded) && !errors.Is(err, events.ErrStaleMap) {
		t.Errorf("the change that came too late: %v", err)
	}
	if err := cl.Apply(t.Context(), rivals[winner]); err != nil {
		t.Errorf("applying the winner again: %v", err)
	}
	if m, err := cl.Map(t.Context()); err != nil || m.ID() != mapOf(t, rivals[winner]).ID() {
		t.Errorf("the current map is %v, %v; want the winner", m, err)
	}
}

// TestClient_StatusSendsOneRequest checks that one info request yields both the nodes' status and the cluster map.
func TestClient_StatusSendsOneRequest(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := &inProcess{Cluster: nodetest.NewCluster(t, nodetest.Three(1, 1))}
		cl := newBroadcaster(t, p, client.Options{})
		status, err := cl.Status(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		m, err := cl.Map(t.Context())
		if err != nil || len(status) != 3 || !status[2].Up || m.ID() != p.Map.ID() {
			t.Errorf("status: %+v of map %v, %v; want three nodes", status, m, err)
		}
		if want := []events.Op{events.OpInfo}; !slices.Equal(p.sent, want) {
			t.Errorf("sent %v, want %v", p.sent, want)
		}
	})
}
