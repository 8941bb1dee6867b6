package client_test

import (
	"errors"
	"slices"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"dht/client"
	"dht/events"
	"dht/events/link"
)

// A long-lived client learns from heartbeats that a node has left. It then does not wait for that node, or send writes
// to it.
func TestClient_LearnsThatANodeIsDown(t *testing.T) {
	if testing.Short() {
		t.Skip("slow")
	}
	t.Parallel()
	c := newCluster(t, example(1, 1))
	patient := c.client(func(o *client.Options) { o.Timeout = never })
	c.awaitReady(patient)
	key := c.keyOf("android", 1)
	c.put(patient, key, "x")
	c.kill("android")
	hasty := patient.Share(client.Options{Timeout: 200 * time.Millisecond}) // shares the liveness state
	c.until(func() bool {
		_, err := hasty.Put(t.Context(), []byte(key), nil)
		return errors.Is(err, events.ErrOwnerOffline)
	}, "android is still marked up")
	if _, err := patient.Get(watchdog(t), []byte(key)); !errors.Is(err, events.ErrOwnerOffline) {
		t.Errorf("get: %v, want owner-offline", err)
	}
	if _, err := patient.Put(watchdog(t), []byte(key), nil); !errors.Is(err, events.ErrOwnerOffline) {
		t.Errorf("put: %v, want owner-offline", err)
	}
	if _, err := patient.Get(watchdog(t), []byte(c.keyOf("linux", 1))); !errors.Is(err, events.ErrNotFound) {
		t.Errorf("get of a missing key: %v, want not-found", err)
	}
	c.start("android")
	c.awaitReady(patient)
	if got := c.get(patient, key); got != "x" {
		t.Errorf("android is back, its key is %q", got)
	}
}

// A node and its server stop together. The client needs longer to reconnect than it waits for a node that is down, and
// must still blame the node and not the remaining servers.
func TestClient_ListsADownNodeWhileReconnecting(t *testing.T) {
	if testing.Short() {
		t.Skip("slow")
	}
	t.Parallel()

	c := newCluster(t, example(1, 1))
	mac := c.up["mac"].NATSAddr()
	slowReconnect := func(pool []nats.Server, _ nats.ServerInfo) (*nats.Server, time.Duration) {
		i := slices.IndexFunc(pool, func(s nats.Server) bool { return s.URL.String() == mac })
		return &pool[i], 6 * link.MinHedgeDelay
	}
	cl := c.client(via(c.up["linux"].NATSAddr(), mac), func(o *client.Options) {
		o.NATS = append(o.NATS, nats.ReconnectToServer(slowReconnect))
	})
	c.awaitReady(cl)
	c.put(cl, c.keyOf("linux", 1), "x")

	c.kill("linux")
	cl.MarkDown("linux")
	if _, err := cl.Page(watchdog(t), client.Listing{Node: "linux"}); !errors.Is(err, events.ErrOwnerOffline) {
		t.Errorf("listing of linux: %v, want owner-offline", err)
	}

	c.stop()
	if _, err := cl.Page(watchdog(t), client.Listing{Node: "linux"}); !errors.Is(err, events.ErrUnreachable) {
		t.Errorf("listing without any server: %v, want unreachable", err)
	}
}

// At every-match a write needs each owner, so its outcome is unknown if one is down.
// TestClient_DoesNotWaitForStoppedOwner in package hosttest checks how long that takes.
func TestClient_OneOfAllOwnersIsDown(t *testing.T) {
	if testing.Short() {
		t.Skip("slow")
	}
	t.Parallel()
	c := newCluster(t, example(1, events.EveryMatch))
	cl := c.client(func(o *client.Options) { o.Timeout = 16 * time.Second })
	c.awaitReady(cl)
	key := "k9" // owned by linux and mac
	if r := c.put(cl, key, "v"); len(r.Holders()) != 2 {
		t.Fatalf("%s is stored by %v, want two nodes", key, r.Holders())
	}
	c.kill("mac")
	c.awaitDown("mac")
	if _, err := cl.Put(t.Context(), []byte(key), []byte("w")); !errors.Is(err, events.ErrUnknown) {
		t.Errorf("put: %v, want unknown", err)
	}
}

// TestClient_NodeWronglyMarkedDown keeps announcing that a running node is leaving. The client must still reach it. If
// the node answers the probe too slowly, the put fails as owner-offline and writes nothing.
func TestClient_NodeWronglyMarkedDown(t *testing.T) {
	if testing.Short() {
		t.Skip("slow")
	}
	t.Parallel()
	c := newCluster(t, example(1, 1))
	cl, conn, key := c.client(), c.connect(), c.keyOf("linux", 1)
	c.awaitReady(cl)
	b := events.Beat{Node: "linux", Run: c.up["linux"].Info().ID, Map: c.up["linux"].Info().Map}
	runs := events.NewClock(time.Now)
	current, done := "", 0
	c.until(func() bool {
		for _, b.Going = range []bool{false, true} { // each round needs a new run ID, or it is ignored
			if err := conn.Publish(events.NewSubjects("").Beat("linux"), b.Message()); err != nil {
				t.Fatal(err)
			}
		}
		if err := conn.Flush(); err != nil {
			t.Fatal(err)
		}
		b.Run = runs.Next()
		switch _, err := cl.Put(t.Context(), []byte(key), []byte(b.Run.String())); {
		case err == nil:
			current = b.Run.String()
			done++
		case !errors.Is(err, events.ErrOwnerOffline):
			t.Fatalf("put: %v, want success or owner-offline", err)
		}
		switch got, err := cl.Get(t.Context(), []byte(key)); {
		case errors.Is(err, events.ErrOwnerOffline):
		case err != nil && done > 0, string(got.Value) != current:
			t.Fatalf("got %q (%v), want %q", got.Value, err, current)
		}
		return done == 30
	}, "the client does not reach the running owner")
}
