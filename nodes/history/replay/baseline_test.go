package replay

import (
	"testing"

	"dht/nodes/history"
)

func TestBudget_BaselineHasOneRecordOfEachKeptKey(t *testing.T) {
	line := func(key string, size int) history.Line {
		return history.Line{Key: []byte(key), Size: size}
	}
	b := newBudget(1<<20, 1)
	b.admit([]history.Line{line("kept", 1)})

	got := b.baselineFilter()([]history.Line{line("other", 2), line("kept", 3), line("kept", 4)})
	if len(got) != 1 || got[0].Size != 3 {
		t.Errorf("got %+v, want only the first line of the kept key", got)
	}
}
