package events

import (
	"sync"
	"time"
)

// Past remembers which version was the newest at recent points in time. A store uses it to find the tombstones that are
// old enough to purge: it asks which version was the newest a given time ago, and compares theirs with that one. The
// times come from the monotonic clock, so this works even if wall clocks are wrong. It is safe for concurrent use.
type Past struct {
	keep time.Duration // length of the history

	mu     sync.Mutex // guards what follows
	points []point    // the oldest first
}

// point is the newest version at a given time.
type point struct {
	at      time.Time
	version Version
}

// pastPoints is the approximate number of points that a Past keeps.
const pastPoints = 16

// NewPast returns a Past that covers the duration keep.
func NewPast(keep time.Duration) *Past { return &Past{keep: keep} }

// Note records that v is the newest version at time now.
func (p *Past) Note(now time.Time, v Version) {
	p.mu.Lock()
	defer p.mu.Unlock()

	// Keep one point that is older than keep, so that At has an answer for that age.
	for len(p.points) > 1 && now.Sub(p.points[1].at) >= p.keep {
		p.points = p.points[1:]
	}

	// Move the last point forward until it is far enough from the one before. That bounds the number of points.
	last := len(p.points) - 1
	if last > 0 && now.Sub(p.points[last-1].at) < p.keep/pastPoints {
		p.points[last] = point{now, v}
		return
	}
	p.points = append(p.points, point{now, v})
}

// At returns a lower bound on the newest version at time t, or zero if the history starts later.
func (p *Past) At(t time.Time) (v Version) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, point := range p.points {
		if point.at.After(t) {
			break
		}
		v = point.version
	}
	return v
}
