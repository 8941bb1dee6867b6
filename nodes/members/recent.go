package members

import (
	"time"

	"dht/events"
)

// This file has the table's short-term memory of map IDs and of runs. A run is the ID of one process of a node. These
// IDs come from messages, which may be forged, so each set has a limit: maxNamed for the maps, maxRuns for the
// processes that were reported as conflicting, and maxAskers for the processes that have sent a query.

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

// Mismatch reports whether to log that a message has named the map other, which is not this node's. It reports true
// once a minute for each map, so that an outdated client cannot flood the log.
func (t *Table) Mismatch(other events.MapID, now time.Time) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.named.first(other, now)
}

// NoteAsker records that the process run has sent a query for this node's info. It reports whether that is the
// process's first recent query. A node gives way to a conflicting process only after such a query, because an answer
// alone may be forged.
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

// Report reports whether to log that the process run conflicts with this node. It reports true once a minute for each
// process.
func (t *Table) Report(run events.Version, now time.Time) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.reported.first(run, now)
}
