package replica

import (
	"sync"
	"testing"
	"time"

	"dht/events"
	"dht/nodes/placement"
)

// The node adopts one map after another while it answers requests. All entries of a message are answered under the same
// map, or rejected as stale if a newer map was adopted before they were applied.
func TestNode_MessageUsesOneMap(t *testing.T) {
	newMap := func(epoch uint64, linux, mac string) *placement.Map {
		m, err := placement.New(events.Cluster{Name: "two", Epoch: epoch, Copies: 1,
			Nodes: []events.Member{{Name: "mac", Rule: mac}, {Name: "linux", Rule: linux}}})
		if err != nil {
			t.Fatal(err)
		}
		return m
	}
	const first = 3 // in odd epochs, this node owns the keys
	next := func(epoch uint64) *placement.Map {
		if epoch%2 == 1 {
			return newMap(epoch, `otherwise`, `prefix "m"`)
		}
		return newMap(epoch, `prefix "l"`, `otherwise`)
	}
	n, err := New(Options{Map: next(first), Name: "linux", Store: nopStore{}, Clock: events.NewClock(time.Now)})
	if err != nil {
		t.Fatal(err)
	}
	done := make(chan struct{})
	var all sync.WaitGroup
	all.Go(func() {
		for epoch := uint64(first + 1); ; epoch++ {
			select {
			case <-done:
				return
			default:
			}
			if err := n.AdoptMap(next(epoch), nil); err != nil {
				t.Error(err)
			}
		}
	})
	reqs := []events.Request{{Key: []byte("a")}, {Key: []byte("b")}, {Key: []byte("c")}, {Key: []byte("d")}}
	want := map[uint64]events.Status{0: events.StatusNotStored, 1: events.StatusStored}
	seen := map[uint64]int{}
	for seen[0] < 100 || seen[1] < 100 {
		n.Do(events.OpPut, reqs, func(answers []events.Answer) {
			if answers[len(answers)-1].Status != events.StatusStaleMap {
				seen[answers[0].Map.Epoch%2]++
			}
			for _, a := range answers {
				if a.Map != answers[0].Map || a.Status != want[a.Map.Epoch%2] && a.Status != events.StatusStaleMap {
					t.Errorf("one message got %s under map %s and %s under map %s",
						answers[0].Status, answers[0].Map, a.Status, a.Map)
				}
			}
		})
		if i := n.Info(); i.Map.Epoch != i.Cluster.Epoch {
			t.Errorf("info of map %s with the cluster of epoch %d", i.Map, i.Cluster.Epoch)
		}
	}
	close(done)
	all.Wait()
}

// A node that is not in the newer map still adopts it, and owns nothing. A node that was never in any map cannot start.
func TestNode_LeavesTheMap(t *testing.T) {
	c := events.Cluster{Name: "two", Epoch: 1, Copies: 1, Nodes: []events.Member{{Name: "linux", Rule: "otherwise"}}}
	m, err := placement.New(c)
	if err != nil {
		t.Fatal(err)
	}
	o := Options{Map: m, Name: "linux", Store: nopStore{}, Clock: events.NewClock(time.Now)}
	n, err := New(o)
	if err != nil {
		t.Fatal(err)
	}
	c.Epoch, c.Nodes[0].Name = 2, "mac"
	other, err := placement.New(c)
	if err != nil {
		t.Fatal(err)
	}
	if err := n.AdoptMap(other, []*placement.Map{}); err != nil || n.Info().Map != other.ID() || n.Info().Rule != "" {
		t.Errorf("AdoptMap() = %v, info %+v; want the new map and no rule", err, n.Info())
	}
	n.Do(events.OpPut, []events.Request{{Key: []byte("k")}}, func(answers []events.Answer) {
		if a := answers[0]; a.Status != events.StatusNotStored || a.Reason != "mac comes first" {
			t.Errorf("put: got %+v, want not-stored because mac comes first", a)
		}
	})
	o.Map = other
	if _, err := New(o); events.CodeOf(err) != events.ErrConfig {
		t.Errorf("New for a node that was never in a map: got %v, want ErrConfig", err)
	}
	o.Earlier = []*placement.Map{}
	if _, err := New(o); err != nil {
		t.Errorf("New for a node that has left or is joining: %v", err)
	}
}
