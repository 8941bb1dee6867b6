package goclients

import (
	"fmt"
	"testing"
	"time"

	"github.com/redis/rueidis"
)

// TestRueidis_KeepsValues: a client of rueidis answers from its own memory until somebody changes the value through
// another node. It asks for that by itself.
func TestRueidis_KeepsValues(t *testing.T) {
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
	read := func() (value string, kept bool) {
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
		// The invalidation comes over the bus, so it may follow a read that has the new value already. The client
		// then asks once more.
		until := time.Now().Add(time.Minute)
		for value, kept := read(); value != want || !kept; value, kept = read() {
			if time.Now().After(until) {
				t.Fatalf("it reads %q, kept %v, want %q from its memory", value, kept, want)
			}
		}
	}
}
