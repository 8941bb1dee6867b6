package runcmd

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"dht/client"
	"dht/client/dhttest"
	"dht/nodes/nodetest/needs"
)

// Each edit gives eleven variables one number. During each read, an edit also replaces one of them by a new key. Two
// counters keep changing.
func TestReadPrefix_HasWholeEdits(t *testing.T) {
	c := dhttest.NewCluster(t, 3, dhttest.Copies(1)).Client()
	var reads atomic.Int64
	edit := func(n int) error {
		current := reads.Load() % 2
		entries := []client.Entry{
			client.DeleteEntry(fmt.Appendf(nil, "app/ONLY%d", 1-current)),
			client.PutEntry(fmt.Appendf(nil, "app/ONLY%d", current), fmt.Append(nil, n)),
		}
		for i := range 10 {
			entries = append(entries, client.PutEntry(fmt.Appendf(nil, "app/V%d", i), fmt.Append(nil, n)))
		}
		return c.Commit(t.Context(), entries...)
	}
	if err := edit(0); err != nil {
		t.Fatal(err)
	}

	ctx, stop := context.WithCancel(t.Context())
	var writers sync.WaitGroup
	defer writers.Wait()
	defer stop()
	writers.Go(func() {
		for n := 1; ctx.Err() == nil; {
			if edit(n) == nil {
				n++
			}
		}
	})
	writers.Go(func() {
		for n := 0; ctx.Err() == nil; n++ {
			_, _, _ = c.Add(t.Context(), fmt.Appendf(nil, "app/COUNT%d", n%2), 1)
		}
	})

	for range needs.Many(50) {
		reads.Add(1)
		counts := map[string]int{} // by value
		err := readPrefix(ctx, c, "app/", func(item client.Item) error {
			if !strings.HasPrefix(string(item.Key), "app/COUNT") {
				counts[string(item.Value)]++
			}
			return nil
		})
		for _, count := range counts {
			if count != 11 {
				t.Fatalf("the values occur %v times", counts)
			}
		}
		if err != nil || len(counts) != 1 {
			t.Fatalf("got %v, %v", counts, err)
		}
	}
}
