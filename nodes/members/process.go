package members

import (
	"time"

	"dht/events"
)

// Process describes the process that runs another node.
type Process struct {
	Node   string
	Run    events.Version // its ID; zero if it is unknown
	IsUp   bool
	IsLeaf bool
}

// Process returns what is known about the process of a node.
func (t *Table) Process(name string, now time.Time) Process {
	p := Process{Node: name, IsUp: t.Up(name, now)}

	t.mu.Lock()
	defer t.mu.Unlock()
	if m := t.members[name]; m != nil {
		p.Run = m.run
		p.IsLeaf = m.beatInterval.IsLeaf()
	}
	return p
}
