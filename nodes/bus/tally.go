package bus

import (
	"sync"
	"time"

	"dht/events"
	"dht/nodes/members"
	"dht/nodes/published"
)

// tally detects lost pub/sub messages. Each process numbers the messages that it publishes, and its heartbeats carry
// the latest number. A gap in the numbers is a loss. So is a number that is announced and does not arrive, which shows
// the loss of a publisher's last messages.
//
// The messages of each application have numbers too, which show in the same two ways whom a loss concerns.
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

	byApp   published.Counts // like last, for each application
	noticed time.Time        // when the latest loss first showed
}

// gap describes lost messages of one publisher.
type gap struct {
	noticed time.Time
	apps    []published.App // see [published.Loss.Apps]
}

// advance raises the numbers of the applications to counts, and returns the applications that have missed a message.
// arrived is how many of the counted messages have just arrived.
func (p *publisherTally) advance(counts published.Counts, arrived uint64) (missed []published.App) {
	for app, count := range counts {
		last, known := p.byApp[app]
		if !known && len(p.byApp) > published.MaxApps { // no node counts so many
			continue
		}

		if count > last+arrived {
			missed = append(missed, app)
		}
		p.byApp[app] = max(last, count)
	}
	return missed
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
		p = &publisherTally{byApp: published.Counts{}}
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
		p.advance(published.ParseCounts(e.ByApp), 0)
	}
	t.started = true
}

// receive records the arrival of a message, and reports whether earlier ones were lost.
func (t *tally) receive(m members.Published, now time.Time) (g gap, lost bool) {
	t.mu.Lock()
	defer t.mu.Unlock()

	p := t.publisher(m.Run)
	skipped := t.started && m.Count > p.last+1
	p.last = max(p.last, m.Count)
	p.missingSince = time.Time{}
	if skipped {
		p.noticed = now
	}

	g, lost = p.attribute(skipped, m.ByApp, 1)
	return g, lost && t.started
}

// compare reports whether messages that a heartbeat has announced were lost. A heartbeat may overtake them, so they
// count as lost only if nothing has arrived from their publisher for the time timeout. Each loss is reported once, and
// again if it turns out to concern further applications.
func (t *tally) compare(announced members.Published, now time.Time, timeout time.Duration) (g gap, lost bool) {
	t.mu.Lock()
	defer t.mu.Unlock()

	switch p := t.publisher(announced.Run); {
	case announced.Count <= p.last:
		// A process's messages arrive in order, so none of the announced ones is still on its way.
		return p.attribute(false /* skipped */, announced.ByApp, 0)
	case p.missingSince.IsZero():
		p.missingSince = now
	case now.Sub(p.missingSince) >= timeout:
		p.last = announced.Count
		p.noticed = p.missingSince
		p.missingSince = time.Time{}
		return p.attribute(true /* skipped */, announced.ByApp, 0)
	}
	return gap{}, false
}

// attribute finds the applications that have missed messages; see [publisherTally.advance]. skipped is set if the
// numbers of all messages have just shown a loss.
func (p *publisherTally) attribute(skipped bool, byApp string, arrived uint64) (g gap, lost bool) {
	counts := published.ParseCounts(byApp)
	g = gap{noticed: p.noticed, apps: p.advance(counts, arrived)}
	if skipped && counts == nil { // the counts are malformed, so any application may be concerned
		g.apps = []published.App{published.AnyApp}
	}
	return g, skipped || len(g.apps) > 0
}
