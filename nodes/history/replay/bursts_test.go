package replay

import (
	"fmt"
	"slices"
	"testing"

	"dht/nodes/history"
)

// The scattered changes of busy keys are too few to outnumber an edit by themselves.
func TestGroupChanges_EditBeforeIrregularWork(t *testing.T) {
	changeAt := func(key string, at int64) *change {
		interval := history.Interval{Earliest: at, Latest: at + 1}
		return &change{Interval: interval, key: key, action: Changed, versionTime: at}
	}

	changes := []*change{changeAt("app/setting", second)}
	for i := range int64(9) {
		key := fmt.Sprint("app/job:", i)
		start := (180 + 10*i) * second
		for _, delay := range []int64{0, 10, 20, 30, 5 * second} {
			changes = append(changes, changeAt(key, start+delay))
		}
	}

	occasional := slices.DeleteFunc(groupChanges(changes), func(b Burst) bool { return b.Steady })
	if len(occasional) != 1 || occasional[0].Prefix != "app/setting" {
		t.Errorf("got the occasional bursts %+v, want only app/setting", occasional)
	}
}
