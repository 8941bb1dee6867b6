package members

import (
	"time"

	"dht/events"
)

const (
	lately   = time.Minute
	maxNamed = 64 // what is named in anger must not fill the memory
	maxRuns  = 256
	// maxAskers exceeds the size of any cluster.
	maxAskers = 16_384
)

// recent remembers what was seen within a period. When it is full, it forgets everything.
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

// first notes k, unless it was met lately, and reports whether it was not.
func (r *recent[K]) first(k K, now time.Time) bool {
	if r.has(k, now) {
		return false
	}
	r.note(k, now)
	return true
}

// Mismatch reports whether another map is to be reported: once a minute, so that one
// old client does not fill the log with every request.
func (t *Table) Mismatch(other events.MapID, now time.Time) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.named.first(other, now)
}

// NoteAsker remembers that a run of a node has asked who is there, which no mere
// answer can pretend. It reports whether it had not asked lately.
func (t *Table) NoteAsker(run events.Version, now time.Time) (isNew bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	isNew = !t.asked.has(run, now)
	t.asked.note(run, now)
	return isNew
}

// HasAsked reports whether a run has asked lately.
func (t *Table) HasAsked(run events.Version, now time.Time) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.asked.has(run, now)
}

// Report reports whether a run in conflict with this node is to be reported: once a
// minute.
func (t *Table) Report(run events.Version, now time.Time) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.reported.first(run, now)
}
