package events

import (
	"sync"
	"time"
)

// Past remembers how far versions had come at earlier moments. So "a while ago" is a version, which can be
// compared with others whatever wall clocks say; moments are told apart by the monotonic clock. It is safe for
// concurrent use.
type Past struct {
	keep time.Duration // how long ago somebody may ask for

	mu     sync.Mutex // guards what follows
	points []point    // the oldest first
}

// point says that versions had come to one by then.
type point struct {
	at      time.Time
	version Version
}

// pastPoints is how many moments a Past tells apart, about.
const pastPoints = 16

// NewPast returns one that can be asked for what was so long ago.
func NewPast(keep time.Duration) *Past { return &Past{keep: keep} }

// Note takes it that versions have come to v by now.
func (p *Past) Note(now time.Time, v Version) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for len(p.points) > 1 && now.Sub(p.points[1].at) >= p.keep {
		p.points = p.points[1:]
	}
	last := len(p.points) - 1
	if last > 0 && now.Sub(p.points[last-1].at) < p.keep/pastPoints {
		p.points[last] = point{now, v}
		return
	}
	p.points = append(p.points, point{now, v})
}

// At is how far versions had come by then, at least. It is zero when nobody said so that early.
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
