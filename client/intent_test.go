package client_test

import (
	"net"
	"testing"
	"time"

	"dht/client"
	"dht/events"
	"dht/nodes/tcp/resp"
)

// Get and Dump wait for a key that a transaction has locked.
func TestClient_ReadsLockedKeys(t *testing.T) {
	if testing.Short() {
		t.Skip("slow")
	}
	t.Parallel()
	c := newOverTCP(t, example(1, 3))
	cl := c.client("linux", client.Options{Timeout: time.Minute})
	conn, err := net.Dial("tcp", c.peers["linux"])
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	lock := func() { // writes an orphaned intent, which resolves to its own value
		message := events.AppendRequests(nil, events.Request{Key: []byte("k"), Value: []byte("v"), Raw: true, To: "linux",
			Level: events.LevelAll, Update: events.UpdateSet, Expires: events.IntentExpires})
		if _, err := resp.Once(conn, []byte("DHT"), []byte("update"), message); err != nil {
			t.Fatal(err)
		}
	}
	lock()
	if r, err := cl.Get(t.Context(), []byte("k")); err != nil || string(r.Value) != "v" || r.Expires != 0 {
		t.Errorf("get: %+v, %v; want v", r, err)
	}
	for _, node := range []string{"", "mac"} {
		lock()
		values := ""
		for item, err := range cl.Dump(t.Context(), node, nil) {
			if values += string(item.Value); err != nil || item.Expires != 0 {
				t.Errorf("dump of %q: %+v, %v", node, item, err)
			}
		}
		if values != "v" {
			t.Errorf("dump of %q has %q, want v", node, values)
		}
	}
}
