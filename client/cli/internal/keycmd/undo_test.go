package keycmd

import (
	"io"
	"strings"
	"testing"
	"time"

	"dht/client"
	"dht/client/cli/internal/app"
	"dht/client/cli/internal/term"
	"dht/client/dhttest"
	"dht/client/internal/transport"
	"dht/configs"
	"dht/events"
)

func TestBurstCommand_WithoutAnAuthor(t *testing.T) {
	b := client.Burst{OperationID: "0123456789", Action: client.BurstChanged, Keys: [][]byte{[]byte("k")}}
	if got := new(undoFlags).burstCommand(&app.App{}, b); !strings.HasSuffix(got, "undo 0123456789") {
		t.Errorf("got %q, want the undo of the operation", got)
	}
}

// With their second writes, the connections no longer count as one.
func TestFindOperation_ListedWithoutExpiring(t *testing.T) {
	if testing.Short() {
		t.Skip("starts a cluster")
	}
	must := func(_ any, err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	c := dhttest.NewCluster(t, 1, func(c *configs.Config) { c.History = time.Hour }).Client()
	must(c.Checkpoint(t.Context()))
	for _, key := range []string{"k/a", "k/b"} {
		ctx := transport.WithAuthor(t.Context(), events.NewConnection())
		must(c.Put(ctx, []byte(key), []byte("v")))
		must(c.Put(ctx, []byte(key), []byte("v"), client.TTL(time.Hour)))
	}
	must(c.Checkpoint(t.Context()))

	list, err := c.RecentChanges(t.Context(), client.RecentOptions{})
	if err != nil || len(list.Mistakes) != 1 || !list.Mistakes[0].Bursts[0].Expiring {
		t.Fatalf("got %+v, %v; want one expiring operation", list.Mistakes, err)
	}
	a := &app.App{Out: term.New(io.Discard), Err: term.New(io.Discard)}
	must(new(undoFlags).find(t.Context(), a, c, client.RecentOptions{Expiring: true}, list.Mistakes[0].ID))
}
