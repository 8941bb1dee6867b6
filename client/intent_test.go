package client_test

import (
	"fmt"
	"net"
	"strings"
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

	// These keys put the locked one on a page whose values come with the listing.
	earlier := func(yield func(client.Item, error) bool) {
		for i := 0; i < 1100 && yield(client.Item{Key: fmt.Append(nil, "a", i), Value: []byte("-")}, nil); i++ {
		}
	}
	if _, err := cl.Load(t.Context(), earlier, func() {}); err != nil {
		t.Fatal(err)
	}

	for _, node := range []string{"", "mac"} {
		lock()
		values := ""
		for item, err := range cl.Dump(t.Context(), node, nil) {
			values += strings.TrimPrefix(string(item.Value), "-")
			if err != nil || item.Expires != 0 {
				t.Errorf("dump of %q: %+v, %v", node, item, err)
			}
		}
		if values != "v" {
			t.Errorf("dump of %q has %q, want v", node, values)
		}
	}
}
