package client_test

import (
	"errors"
	"fmt"
	"slices"
	"sync"
	"testing"
	"time"

	"dht/client"
	"dht/events"
	"dht/nodes/nodetest"
	"dht/nodes/placement"
)

// TestClient_Apply: real nodes go by another map while they serve, and say how far they are until
// every key is where that puts it.
func TestClient_Apply(t *testing.T) {
	if testing.Short() {
		t.Skip("nodes wait some seconds before they drop what others have")
	}
	t.Parallel()
	swapped := example(2, 1)
	swapped.Nodes[0].Rule = "md5 % 2 == 1"
	for name, test := range map[string]struct {
		before, after events.Cluster
		most          int // copies of 300 keys that are to move
	}{
		"another rule":             {example(1, 1), swapped, 300},
		"from one copy to three":   {example(1, 1), example(2, 3), 600},
		"from three copies to one": {example(1, 3), example(2, 1), 600},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			c := newCluster(t, test.before)
			cl := c.client()
			c.eachUp(cl)
			for i := range moving {
				c.put(cl, fmt.Sprint("key ", i), "x")
			}
			if err := cl.Apply(t.Context(), test.after); err != nil {
				t.Fatal(err)
			}
			most := moved(t, cl, test.after)
			if most != test.most {
				t.Errorf("%d copies were said to move, want %d", most, test.most)
			}
			holds(t, cl, test.after, moving)
		})
	}
}

func mapOf(t *testing.T, law events.Cluster) *placement.Map {
	t.Helper()
	m, err := placement.New(law)
	if err != nil {
		t.Fatal(err)
	}
	return m
}

// moving is how many keys are there while they move.
const moving = 300

// moved waits until a change is over, and returns how many copies there were to move. Meanwhile every key is listed,
// and once.
func moved(t *testing.T, cl *client.Client, to events.Cluster) (most int) {
	t.Helper()
	tick := time.NewTicker(100 * time.Millisecond)
	defer tick.Stop()
	for looks := 0; ; {
		change, err := cl.Moving(t.Context())
		switch {
		case err != nil:
			t.Fatal(err)
		case change.Keys > change.Total || change.Keys > 0 && change.Bytes == 0:
			t.Fatalf("what it says cannot be: %+v", change)
		case change.Map.Epoch == to.Epoch && len(change.Left) == 0:
			return most
		}
		most = max(most, change.Total)
		if looks++; looks%6 == 1 { // a listing costs more than the question
			if keys, err := listOnce(t, cl, ""); err != nil || len(keys) != moving {
				t.Errorf("meanwhile %d keys are listed, %v; want %d", len(keys), err, moving)
			}
		}
		<-tick.C
	}
}

// holds checks that each owner by a map has its keys, and nobody else has them.
func holds(t *testing.T, cl *client.Client, by events.Cluster, keys int) {
	t.Helper()
	m := mapOf(t, by)
	held := 0
	for key, err := range cl.Keys(t.Context(), "", nil) {
		if err != nil {
			t.Fatal(err)
		}
		if held++; m.Ordinal(m.Index(key.Node), key.Key) == 0 {
			t.Errorf("%s still holds %q", key.Node, key.Key)
		}
	}
	if want := keys * int(by.Copies); held != want {
		t.Errorf("there are %d copies, want %d", held, want)
	}
}

// TestClient_ApplyOnce: one map follows another, and of two that would only one does.
func TestClient_ApplyOnce(t *testing.T) {
	if testing.Short() {
		t.Skip("takes long")
	}
	t.Parallel()
	c := newCluster(t, example(1, 1))
	cl := c.client()
	if err := cl.Apply(t.Context(), example(3, 1)); !errors.Is(err, events.ErrStaleMap) {
		t.Errorf("epoch 3 after 1: %v", err)
	}
	var wait sync.WaitGroup
	rivals, failed := []events.Cluster{example(2, 2), example(2, 3)}, make([]error, 2)
	for i := range rivals {
		wait.Go(func() {
			for failed[i] = events.ErrBusy; errors.Is(failed[i], events.ErrBusy); { // with the other one
				failed[i] = cl.Apply(t.Context(), rivals[i])
			}
		})
	}
	wait.Wait()
	winner := slices.Index(failed, nil)
	if winner < 0 {
		t.Fatalf("none of two changes was made: %v", failed)
	}
	if err := failed[1-winner]; !errors.Is(err, events.ErrSuperseded) && !errors.Is(err, events.ErrStaleMap) {
		t.Errorf("the change that came too late: %v", err)
	}
	if err := cl.Apply(t.Context(), rivals[winner]); err != nil {
		t.Errorf("the same once more: %v", err)
	}
	if m, err := cl.Map(t.Context()); err != nil || m.ID() != mapOf(t, rivals[winner]).ID() {
		t.Errorf("in force is %v, %v", m, err)
	}
}

// TestClient_StatusAsksOnce: how the nodes are, the map that they go by and whether one is on its way is in one answer
// of each.
func TestClient_StatusAsksOnce(t *testing.T) {
	p := &inProcess{Cluster: nodetest.NewCluster(t, nodetest.Three(1, 1))}
	cl := opened(t, p, client.Options{})
	status, err := cl.Status(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	m, err := cl.Map(t.Context())
	if err != nil || len(status) != 3 || !status[2].Up || m.ID() != p.Map.ID() {
		t.Errorf("status: %+v of map %v, %v", status, m, err)
	}
	if want := []events.Op{events.OpInfo}; !slices.Equal(p.sent, want) {
		t.Errorf("the nodes were asked for %v, want %v", p.sent, want)
	}
}
