package archive

import (
	"testing"
	"time"
)

// A scan searches the marks of a thin file by their earliest time, so a fold ends where that time decreases.
func TestPlanFold_KeepsMarksInOrder(t *testing.T) {
	for ahead, want := range map[int64]int{0: 4, 5000: 2} {
		all := make([]generation, 40)
		for i := range all {
			m := mark{Time: 10_000 + 1000*int64(i)}
			all[i] = generation{number: uint64(i + 1), first: m, last: m, size: 1 << 20}
		}
		all[2].first.Ahead = ahead

		if got := len(planFold(all, 0, 32<<20, time.Hour)); got != want {
			t.Errorf("with a clock that is %d ms ahead, the fold takes %d generations, want %d", ahead, got, want)
		}
	}
}
