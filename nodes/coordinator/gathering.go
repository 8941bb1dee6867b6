package coordinator

import (
	"slices"
	"sync"
	"time"

	"dht/events"
)

// collector waits for the answers to the entries of one message. Safe for concurrent use.
type collector struct {
	reply       func([]events.Answer)
	part        func([]events.Answer) // gets what there is when others take long; may be nil
	placeholder events.Answer         // stands there for what is missing
	after       func(d time.Duration, f func()) (stop func() bool)

	mu        sync.Mutex // guards what follows
	answers   []events.Answer
	missing   int
	unflushed bool        // there are answers that part has not got
	stop      func() bool // nil as long as nobody waits for others
}

// partAfter is how long answers wait for those to other entries of their message.
const partAfter = 20 * time.Millisecond

func (g *collector) add(i int, a events.Answer) {
	g.mu.Lock()
	g.answers[i] = a
	g.missing--
	whole := g.missing == 0
	switch {
	case whole && g.stop != nil:
		g.stop()
	case !whole && g.part != nil && !g.unflushed:
		g.unflushed, g.stop = true, g.after(partAfter, g.flush)
	}
	g.mu.Unlock()
	if whole {
		g.reply(g.answers)
	}
}

// flush hands over what there is.
func (g *collector) flush() {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.missing == 0 {
		return
	}
	g.unflushed = false
	answers := slices.Clone(g.answers)
	for i := range answers {
		if answers[i].Status == "" {
			answers[i] = g.placeholder
		}
	}
	g.part(answers)
}
