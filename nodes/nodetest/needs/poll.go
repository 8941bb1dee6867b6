package needs

import (
	"testing"
	"time"
)

// Patience is how long a test waits before it assumes a hang. A busy machine should slow a test down, not fail it.
const Patience = time.Minute

// Poll calls cond until it returns true, and reports whether it did within limit. The pause between calls grows with
// the time waited, and further if cond is slow, as when it starts a process. Polling would otherwise starve the code
// under test. Poll also works in a synctest bubble.
func Poll(limit time.Duration, cond func() bool) bool {
	start := time.Now()
	for called := start; !cond(); called = time.Now() {
		waited := time.Since(start)
		if waited > limit {
			return false
		}
		// Pause three times as long as cond took, so that cond runs for about a quarter of the time. The other terms
		// keep a short wait from being prolonged much.
		backoff := min(3*time.Since(called), waited/2, time.Second)
		time.Sleep(max(backoff, min(time.Millisecond+waited/8, 50*time.Millisecond)))
	}
	return true
}

// Until polls cond until it returns true. After [Patience] it fails the test with msg.
func Until(tb testing.TB, msg string, cond func() bool) {
	tb.Helper()
	if !Poll(Patience, cond) {
		tb.Fatalf("timed out after %v: %s", Patience, msg)
	}
}

// Eventually polls check until it returns nil. After [Patience] it fails the test with the last error.
func Eventually(tb testing.TB, check func() error) {
	tb.Helper()
	var err error
	succeeds := func() bool {
		err = check()
		return err == nil
	}
	if !Poll(Patience, succeeds) {
		tb.Fatalf("timed out after %v: %v", Patience, err)
	}
}
