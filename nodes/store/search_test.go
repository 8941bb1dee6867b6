package store_test

import (
	"fmt"
	"testing"

	"dht/events"
	"dht/nodes/store"
	"dht/nodes/store/storetest"
)

// A filter that rejects every key ends a page after its limit, and not before.
func TestListByHash_LimitsTheWorkOfAPage(t *testing.T) {
	j, err := store.Open(t.TempDir(), store.Options{Owner: owner})
	if err != nil {
		t.Fatal(err)
	}
	defer j.Close()
	h := storetest.NewHarness(t, j)
	var changes []events.Change
	for i := range 2000 {
		changes = append(changes, storetest.Write(events.Record{Key: fmt.Append(nil, i), Version: h.Clock.Next()}))
	}
	if err := h.Apply(changes...); err != nil {
		t.Fatal(err)
	}

	examined := 0
	filter := events.Filter{MaxSkipped: 100, Match: func([]byte) bool {
		examined++
		return false
	}}
	keys, more, err := j.ListByHash(nil, 1, 10, filter)
	if len(keys) != 1 || !more || err != nil || examined < 100 || examined > 500 {
		t.Errorf("got %d keys, %t, %v after examining %d; want one key after a few hundred", len(keys), more, err, examined)
	}
}
