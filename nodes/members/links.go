package members

import "dht/events/link"

// Link returns the estimate of the link to a node. It is the only one that this process keeps for that node, and stays
// valid while the node is a member.
func (t *Table) Link(name string) *link.Estimate {
	if e, ok := t.links.Load(name); ok {
		return e.(*link.Estimate)
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	if !t.knows(name) {
		return &link.Estimate{}
	}
	e, _ := t.links.LoadOrStore(name, &link.Estimate{})
	return e.(*link.Estimate)
}
