package client_test

import (
	"errors"
	"testing"
	"time"

	"dht/client"
	"dht/events"
)

// A client that goes on hears who leaves: from then on nobody waits for that node, and a
// write to a key of its is not even tried.
func TestClient_HearsWhoIsDown(t *testing.T) {
	if testing.Short() {
		t.Skip("takes long")
	}
	t.Parallel()
	c := newCluster(t, example(1, 1))
	patient := c.client(func(o *client.Options) { o.Timeout = never })
	c.eachUp(patient)
	key := c.keyOf("android", 1)
	c.put(patient, key, "x")
	c.kill("android")
	hasty := patient.Share(client.Options{Timeout: 200 * time.Millisecond}) // it hears the same
	c.until(func() bool {
		_, err := hasty.Put(t.Context(), []byte(key), nil)
		return errors.Is(err, events.ErrOwnerOffline)
	}, "android counts as up")
	if _, err := patient.Get(watchdog(t), []byte(key)); !errors.Is(err, events.ErrOwnerOffline) {
		t.Errorf("get: %v", err)
	}
	if _, err := patient.Put(watchdog(t), []byte(key), nil); !errors.Is(err, events.ErrOwnerOffline) {
		t.Errorf("put: %v", err)
	}
	if _, err := patient.Get(watchdog(t), []byte(c.keyOf("linux", 1))); !errors.Is(err, events.ErrNotFound) {
		t.Errorf("get of what is not there: %v", err)
	}
	c.start("android")
	c.eachUp(patient)
	if got := c.get(patient, key); got != "x" {
		t.Errorf("android is back, its key is %q", got)
	}
}

// At every-match a write needs each owner, so its outcome is unknown if one is down.
// TestClient_DoesNotWaitForStoppedOwner in package hosttest checks how long that takes.
func TestClient_OneOfAllOwnersIsDown(t *testing.T) {
	if testing.Short() {
		t.Skip("takes long")
	}
	t.Parallel()
	c := newCluster(t, example(1, events.EveryMatch))
	cl := c.client(func(o *client.Options) { o.Timeout = 16 * time.Second })
	c.eachUp(cl)
	key := "k9" // of linux and mac
	if r := c.put(cl, key, "v"); len(r.Holders()) != 2 {
		t.Fatalf("%s is stored by %v", key, r.Holders())
	}
	c.kill("mac")
	c.allHoldForDown("mac")
	if _, err := cl.Put(t.Context(), []byte(key), []byte("w")); !errors.Is(err, events.ErrUnknown) {
		t.Errorf("put: %v", err)
	}
}

// TestClient_WrongAboutWhoIsDown has somebody say all the time that a node is going, which
// stays: it is asked all the same. Where it is too slow to show that it is there, nothing was
// done, and that is said.
func TestClient_WrongAboutWhoIsDown(t *testing.T) {
	if testing.Short() {
		t.Skip("takes long")
	}
	t.Parallel()
	c := newCluster(t, example(1, 1))
	cl, conn, key := c.client(), c.connect(), c.keyOf("linux", 1)
	c.eachUp(cl)
	b := events.Beat{Node: "linux", Run: c.up["linux"].Info().ID, Map: c.up["linux"].Info().Map}
	runs := events.NewClock(time.Now)
	stands, done := "", 0
	c.until(func() bool {
		for _, b.Going = range []bool{false, true} { // of a new run each time, or it is not believed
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
			stands = b.Run.String()
			done++
		case !errors.Is(err, events.ErrOwnerOffline):
			t.Fatalf("put: %v", err)
		}
		switch got, err := cl.Get(t.Context(), []byte(key)); {
		case errors.Is(err, events.ErrOwnerOffline):
		case err != nil && done > 0, string(got.Value) != stands:
			t.Fatalf("its key is %q (%v), put was %q", got.Value, err, stands)
		}
		return done == 30
	}, "its owner is there, and is not found")
}
