package host

import (
	"fmt"
	"testing"
	"time"

	"dht/client"
	"dht/events"
)

// Intents that are left from three copies fail no request at one copy, although the earlier owners keep theirs until
// the change is over.
func TestNode_IntentsAfterChangeToOneCopy(t *testing.T) {
	if testing.Short() {
		t.Skip("slow")
	}
	t.Parallel()
	for _, route := range []client.Route{client.RouteAuto, client.RouteBroadcast} {
		t.Run(fmt.Sprintf("route %q", route), func(t *testing.T) { t.Parallel(); testLeftoverIntents(t, route) })
	}
}

func testLeftoverIntents(t *testing.T, route client.Route) {
	c := newChanging(t)
	dir, clusterMap := t.TempDir(), c.clusterMap(1, 3, `prefix "l"`, `prefix "m"`, "otherwise")
	for _, m := range clusterMap.Nodes {
		c.join(m.Name, clusterMap, dir)
	}
	for _, n := range c.nodes {
		if err := n.Filled(t.Context()); err != nil {
			t.Fatal(err)
		}
	}
	for _, key := range []string{"a", "l", "m"} { // an intent of no transaction resolves to its own value
		lock := events.Request{Key: []byte(key), Update: events.UpdateSet, Value: []byte("old"), Raw: true,
			Expires: events.IntentExpires, To: "linux", Level: events.LevelAll, Left: 30_000}
		a, err := c.nodes["linux"].request(t.Context(), "linux", events.OpUpdate, []events.Request{lock})
		if err != nil || a[0].Status != events.StatusStored {
			t.Fatalf("lock %s: %+v, %v; want stored", key, a, err)
		}
	}
	cl, err := client.Connect(client.Options{Servers: c.file.NATS, Route: route, Timeout: time.Minute})
	if err != nil {
		t.Fatal(err)
	}
	defer cl.Close()
	clusterMap.Epoch, clusterMap.Copies = 2, 1
	if err := cl.Apply(t.Context(), clusterMap); err != nil {
		t.Fatal(err)
	}
	if _, err := cl.Put(t.Context(), []byte("m"), []byte("new")); err != nil {
		t.Errorf("put: %v", err)
	}
	for key, want := range map[string]string{"a": "old", "l": "old", "m": "new"} {
		if r, err := cl.Get(t.Context(), []byte(key)); err != nil || string(r.Value) != want {
			t.Errorf("%s is %q, %v; want the resolved value", key, r.Value, err)
		}
		if r, err := cl.Delete(t.Context(), []byte(key)); err != nil || r.Status != events.StatusDeleted {
			t.Errorf("delete %s: %s, %v; want deleted", key, r.Status, err)
		}
	}
}
