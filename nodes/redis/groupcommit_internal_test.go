package redis

import "testing"

// Release 0.6.0 would pass the marker of a refused unit on to its client.
func TestGroupCommit_RefusesUnitsOnlyForNodesThatUnderstandIt(t *testing.T) {
	for revision, want := range map[int]bool{3: false, 4: true} {
		x := executor{caller: &delegatedRun{delegation: delegation{Revision: revision}}}
		if got := x.mayRefuseUnit(); got != want {
			t.Errorf("at revision %d: got %v, want %v", revision, got, want)
		}
	}
}
