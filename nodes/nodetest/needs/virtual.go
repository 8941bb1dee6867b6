package needs

import (
	"runtime"
	"testing"
	"testing/synctest"
	"time"
)

// VirtualTime is [synctest.Test] for a test that uses NATS in process. nats.go pools timers globally, and a timer must
// not enter or leave a bubble. So the test must not be parallel, and nothing else may use NATS while it runs.
func VirtualTime(t *testing.T, test func(*testing.T)) {
	emptyPools := func() {
		runtime.GC()
		runtime.GC() // a sync.Pool survives one collection
	}
	emptyPools()
	defer emptyPools()
	synctest.Test(t, func(t *testing.T) {
		t.Cleanup(func() { time.Sleep(time.Minute) }) // some goroutines of NATS exit only on a timer
		test(t)
	})
}
