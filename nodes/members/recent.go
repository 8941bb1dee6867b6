package members

import (
	"time"

	"dht/events"
)

const (
	// lately is how long maps and processes are remembered.
	lately   = time.Minute
	maxNamed = 64 // forged maps must not exhaust the memory
	maxRuns  = 256
	// maxAskers exceeds the size of any cluster.
	maxAskers = 16_384
)

// recent remembers what was seen within a period. When it is full, it forgets everything, so that forged IDs take
// bounded memory.
type recent[K comparable] struct {
	limit  int
	period time.Duration
	met    map[K]time.Time
}

func newRecent[K comparable](limit int, period time.Duration) recent[K] {
	return recent[K]{limit, period, map[K]time.Time{}}
}

func (r *recent[K]) has(k K, now time.Time) bool {
	last, known := r.met[k]
	return known && now.Sub(last) < r.period
}

func (r *recent[K]) note(k K, now time.Time) {
	if _, known := r.met[k]; !known && len(r.met) >= r.limit {
		clear(r.met)
	}
	r.met[k] = now
}

// first adds k and reports true, unless k was seen within the period.
func (r *recent[K]) first(k K, now time.Time) bool {
	if r.has(k, now) {
		return false
	}
	r.note(k, now)
	return true
}

// Mismatch reports whether to log a different map. That happens once a minute, so that an outdated client cannot flood
// the log.
func (t *Table) Mismatch(other events.MapID, now time.Time) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.named.first(other, now)
}

// NoteAsker records that a process has sent a query, which a forged answer cannot imitate. It reports whether that is
// its first recent one.
func (t *Table) NoteAsker(run events.Version, now time.Time) (isNew bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	isNew = !t.asked.has(run, now)
	t.asked.note(run, now)
	return isNew
}

// HasAsked reports whether a process has recently sent a query.
func (t *Table) HasAsked(run events.Version, now time.Time) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.asked.has(run, now)
}

// Report reports whether to log a conflicting process, which happens once a minute.
func (t *Table) Report(run events.Version, now time.Time) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.reported.first(run, now)
}
