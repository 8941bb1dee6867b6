package goclients

import (
	"fmt"
	"testing"
	"time"

	"github.com/redis/rueidis"
)

// A rueidis client serves a value from its cache until the value is changed through another node. It turns on tracking
// by itself.
func TestRueidis_ClientSideCache(t *testing.T) {
	n := startWithBus(t)
	client := func(node string) rueidis.Client {
		c, err := rueidis.NewClient(rueidis.ClientOption{InitAddress: []string{n.addr(node)}, ForceSingleClient: true})
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(c.Close)
		return c
	}
	reader, writer := client("linux"), client("mac")
	read := func() (value string, cached bool) {
		r := reader.DoCache(t.Context(), reader.B().Get().Key("m1").Cache(), time.Hour)
		value, err := r.ToString()
		if err != nil {
			t.Fatal(err)
		}
		return value, r.IsCacheHit()
	}
	for i := range 20 {
		want := fmt.Sprint(i)
		if err := writer.Do(t.Context(), writer.B().Set().Key("m1").Value(want).Build()).Error(); err != nil {
			t.Fatal(err)
		}
		// The invalidation travels over the bus, so it may arrive after a read of the new value. The client then reads
		// from the node once more.
		until := time.Now().Add(time.Minute)
		for value, cached := read(); value != want || !cached; value, cached = read() {
			if time.Now().After(until) {
				t.Fatalf("got %q, cached = %v; want %q from the cache", value, cached, want)
			}
		}
	}
}
