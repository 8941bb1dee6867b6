package replay_test

import (
	"testing"

	"dht/nodes/history"
	"dht/nodes/history/replay"
)

func TestWritesSince(t *testing.T) {
	old := put("k", "old", 1, -9000)
	expired := with(old, func(l *history.Line) { l.Expires = at - 1 })

	for name, tc := range map[string]struct {
		lines []history.Line
		want  bool
	}{
		"untouched":      {[]history.Line{old}, false},
		"written since":  {[]history.Line{old, put("k", "old", 2, 3000)}, true},
		"copied since":   {[]history.Line{old, put("k", "old", 1, 3000)}, false},
		"deleted since":  {[]history.Line{old, put("k", "", 2, 3000)}, true},
		"deleted before": {[]history.Line{old, put("k", "", 2, -3000)}, false},
		"expired before": {[]history.Line{expired, put("k", "", 2, 3000)}, false},
	} {
		writes, err := journals{"a": tc.lines}.cluster(1).WritesSince(at, replay.Selection{})
		if err != nil {
			t.Fatalf("%s: %v", name, err)
		}
		if got, err := writes.Has([]byte("k")); got != tc.want || err != nil {
			t.Errorf("%s: Has = %v, %v; want %v", name, got, err, tc.want)
		}
	}
}
