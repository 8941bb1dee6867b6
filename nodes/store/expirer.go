package store

import (
	"sync"
	"time"

	"dht/events/util/chans"
	"dht/events/util/times"
	"dht/nodes/store/index"
)

// expirer is the goroutine that removes expired values from the index. It sleeps until the next expiry time.
type expirer struct {
	journal *Journal
	sooner  chan struct{} // holds a token when there is an earlier deadline than armed
	stop    chan struct{} // a token ends run
	running sync.WaitGroup
	armed   int64 // the awaited expiry time in unix milliseconds; guarded by journal.mu
}

const (
	// expirePause is the minimum time between runs, so that expiries are batched.
	expirePause = 250 * time.Millisecond
	// expireSleep caps the wait for an expiry, because timers stop while the machine sleeps.
	expireSleep = time.Minute
)

func newExpirer(j *Journal) *expirer {
	return &expirer{journal: j, armed: index.Never, sooner: make(chan struct{}, 1), stop: make(chan struct{}, 1)}
}

// StopExpiring reports the values that have expired by now, and stops the expirer. The next process assumes that the
// expiries before the watermark were reported, so call it while events still reach their subscribers. A listing, a
// count or a merge still expires what is due. It never fails.
func (j *Journal) StopExpiring() error {
	j.expirer.close()
	j.expire()
	return nil
}

// close ends run, and waits for it. It may be called again.
func (e *expirer) close() {
	chans.Signal(e.stop)
	e.running.Wait()
}

// run expires values as they become due, until close is called.
func (e *expirer) run() {
	timer := time.NewTimer(0)
	defer timer.Stop()
	var last time.Time
	for {
		select {
		case <-e.stop:
			return
		case <-e.sooner:
		case <-timer.C:
			e.journal.expire()
			last = e.journal.options.Date()
		}

		timer.Stop()
		if wait, armed := e.arm(last.Add(expirePause)); armed {
			timer.Reset(wait)
		}
	}
}

// arm records the next expiry time and returns the wait until then, or until earliest if that is later. armed is false
// if nothing expires.
func (e *expirer) arm(earliest time.Time) (wait time.Duration, armed bool) {
	e.journal.mu.Lock()
	defer e.journal.mu.Unlock()
	e.armed = e.journal.index.NextExpiry()
	if e.armed == index.Never {
		return 0, false
	}

	now := e.journal.options.Date()
	at := time.UnixMilli(e.armed)
	at = times.Later(at, earliest)
	return min(at.Sub(now), expireSleep), true
}

// wakeIfSooner wakes the expirer if a value expires before the time that it is waiting for. The journal's mu must be
// held.
func (e *expirer) wakeIfSooner() {
	if e.journal.index.NextExpiry() < e.armed {
		e.wake()
	}
}

// wake makes the expirer recompute its deadline.
func (e *expirer) wake() { chans.Signal(e.sooner) }
