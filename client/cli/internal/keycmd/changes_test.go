package keycmd

import (
	"slices"
	"testing"
	"time"

	"dht/client"
)

func TestLikelyMistakes(t *testing.T) {
	burst := func(second int64, action client.BurstAction, count int, prefix string) client.Burst {
		end := time.Unix(second, 0)
		return client.Burst{Action: action, Count: count, Prefix: []byte(prefix), RestoreTo: end.Add(-time.Second), End: end}
	}
	deleted := burst(10, client.BurstDeleted, 50, "notes/")
	undone := burst(20, client.BurstCreated, 50, "notes/")
	overwritten := burst(30, client.BurstChanged, 1, "wifi")
	loadedOld := burst(40, client.BurstChanged, 200, "price/")
	loadedNew := burst(40, client.BurstCreated, 150, "price/")
	oneNewKey := burst(50, client.BurstCreated, 1, "greeting")
	counter := burst(60, client.BurstChanged, 1, "visits")
	counter.Steady = true

	type bursts = []client.Burst
	for name, tc := range map[string]struct{ listed, want bursts }{
		"a delete":                 {bursts{counter, oneNewKey, deleted}, bursts{deleted}},
		"a delete and a later put": {bursts{overwritten, deleted}, bursts{deleted, overwritten}},
		"a delete that was undone": {bursts{overwritten, undone, deleted}, bursts{overwritten}},
		"a load":                   {bursts{loadedOld, loadedNew, overwritten}, bursts{loadedOld, loadedNew}},
		"only routine work":        {bursts{counter}, nil},
	} {
		if got := likelyMistakes(tc.listed); !slices.EqualFunc(got, tc.want, isSameBurst) {
			t.Errorf("%s: got %v, want %v", name, got, tc.want)
		}
	}
}
