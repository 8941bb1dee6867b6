package members

import (
	"time"

	"dht/events"
)

// This file has the table's short-term memory of map IDs and of runs. A run is the ID of one process of a node. These
// IDs come from messages, which may be forged, so each set has a limit: maxLoggedMaps for the maps, maxRuns for the
// conflicting processes and for those outside the map, and maxAskers for the processes that have sent a query.

const (
	// rememberFor is how long maps and processes are remembered.
	rememberFor   = time.Minute
	maxLoggedMaps = 64 // forged maps must not exhaust the memory
	maxRuns       = 256
	// maxAskers exceeds the size of any cluster.
	maxAskers = 16_384
)

// recent remembers what was seen within a period. When it is full, it forgets everything, so that forged IDs take
// bounded memory.
type recent[K comparable] struct {
	limit  int
	period time.Duration
	seenAt map[K]time.Time
}

func newRecent[K comparable](limit int, period time.Duration) recent[K] {
	return recent[K]{limit, period, map[K]time.Time{}}
}

func (r *recent[K]) has(k K, now time.Time) bool {
	last, known := r.seenAt[k]
	return known && now.Sub(last) < r.period
}

// note adds k, or renews its time.
func (r *recent[K]) note(k K, now time.Time) {
	if _, known := r.seenAt[k]; !known && len(r.seenAt) >= r.limit {
		clear(r.seenAt)
	}
	r.seenAt[k] = now
}

// addIfNew adds k and reports true, unless k was seen within the period.
func (r *recent[K]) addIfNew(k K, now time.Time) bool {
	if r.has(k, now) {
		return false
	}
	r.note(k, now)
	return true
}

// ShouldLogMismatch reports whether to log that a message has named the map other, which is not this node's. It reports
// true once a minute for each map, so that an outdated client cannot flood the log.
func (t *Table) ShouldLogMismatch(other events.MapID, now time.Time) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.loggedMaps.addIfNew(other, now)
}

// NoteAsker records that the process run has sent a query for this node's info. It reports whether that is the
// process's first recent query. A node stops in favor of a conflicting process only after such a query, because an
// answer alone may be forged.
func (t *Table) NoteAsker(run events.Version, now time.Time) (isNew bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	isNew = !t.askers.has(run, now)
	t.askers.note(run, now)
	return isNew
}

// HasAsked reports whether a process has recently sent a query.
func (t *Table) HasAsked(run events.Version, now time.Time) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.askers.has(run, now)
}

// ShouldLogConflict reports whether to log that the process run conflicts with this node. It reports true once a minute
// for each process.
func (t *Table) ShouldLogConflict(run events.Version, now time.Time) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.loggedRuns.addIfNew(run, now)
}
