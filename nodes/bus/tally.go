package bus

import (
	"sync"
	"time"

	"dht/events"
	"dht/nodes/members"
)

// tally detects lost pub/sub messages. Each process numbers the messages that it publishes, and its heartbeats carry
// the latest number. A gap in the numbers is a loss. So is a number that is announced and does not arrive, which shows
// the loss of a publisher's last messages.
//
// The zero value reports no loss until [tally.start] is called. It is safe for concurrent use.
type tally struct {
	mu         sync.Mutex // guards the fields below
	started    bool
	publishers map[events.Version]*publisherTally // by the ID of the process
}

type publisherTally struct {
	last         uint64    // the number up to which messages have arrived, or are no longer expected
	missingSince time.Time // since when later ones have been announced while none has arrived; zero if not
}

// maxPublishers bounds a tally, which keeps the processes that have ended. Forgetting them all causes at most one
// needless report for each of the others.
const maxPublishers = 10_000

// publisher returns the entry of a process. The caller holds mu.
func (t *tally) publisher(run events.Version) *publisherTally {
	p := t.publishers[run]
	if p == nil {
		if t.publishers == nil || len(t.publishers) == maxPublishers {
			t.publishers = map[events.Version]*publisherTally{}
		}
		p = &publisherTally{}
		t.publishers[run] = p
	}
	return p
}

// start begins the reports. earlier holds what was published before the subscription took effect.
func (t *tally) start(earlier []members.Published) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, e := range earlier {
		p := t.publisher(e.Run)
		p.last = max(p.last, e.Count)
	}
	t.started = true
}

// receive records the arrival of a message, and reports whether earlier ones were lost.
func (t *tally) receive(m members.Published) (lost bool) {
	t.mu.Lock()
	defer t.mu.Unlock()

	p := t.publisher(m.Run)
	lost = t.started && m.Count > p.last+1
	*p = publisherTally{last: max(p.last, m.Count)}
	return lost
}

// compare reports whether messages that a heartbeat has announced were lost. A heartbeat may overtake them, so they
// count as lost only if nothing has arrived from their publisher for the time timeout. Each loss is reported once.
func (t *tally) compare(announced members.Published, now time.Time, timeout time.Duration) (lost bool) {
	t.mu.Lock()
	defer t.mu.Unlock()

	switch p := t.publisher(announced.Run); {
	case announced.Count <= p.last:
	case p.missingSince.IsZero():
		p.missingSince = now
	case now.Sub(p.missingSince) >= timeout:
		*p = publisherTally{last: announced.Count}
		return true
	}
	return false
}
