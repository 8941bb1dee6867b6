package coordinator_test

import (
	"testing"
	"testing/synctest"
	"time"
)

// A committed transaction whose node has stopped is completed within the 5 s that watchers wait, even if no request
// touches its keys. One that has not committed is left alone, because it may only be slow.
func TestCommit_FinishedWithoutARequest(t *testing.T) {
	for writes := decidedAfter - 1; writes < commitWrites; writes++ {
		synctest.Test(t, func(t *testing.T) {
			l := newLedger(t)
			mac := l.Nodes["mac"]
			go mac.FinishCommits(t.Context(), l.engines["mac"].Proposer.Resolve)
			_ = l.commit(l.changes(), writes)
			time.Sleep(3 * time.Second) // in virtual time
			for _, key := range []string{"l1", "m1"} {
				r, err := mac.Store.Get([]byte(key))
				if err != nil || r.IsIntent() != (writes < decidedAfter) || !r.IsIntent() && string(r.Value) != "new" {
					t.Errorf("after %d writes, %s is %q, %v", writes, key, r.Value, err)
				}
			}
		})
	}
}
