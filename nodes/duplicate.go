package nodes

import (
	"cmp"
	"fmt"
	"time"

	"dht/events"
)

// duplicate is another process that is this node, too.
type duplicate struct {
	why   error
	until time.Time
}

// fenceDuplicateFor is longer than from one beat of any node to the next. When the other process is gone there is time left to
// take over what others have stored meanwhile.
const fenceDuplicateFor = 2 * time.Duration(events.LeafInterval) * events.BeatEvery

// FenceDuplicate has the node answer nothing as long as another process is this node, too, and says so now and then: each of
// them misses what the other one has promised and stored, and neither can know which of them is right.
func (n *Node) FenceDuplicate(why error) {
	why = fmt.Errorf("%w: stop one of the two, until then neither answers", why)
	n.duplicate.Store(&duplicate{why, n.Clock.Now().Add(fenceDuplicateFor)})
}

func (n *Node) duplicateError() error {
	if r := n.duplicate.Load(); r != nil && n.Clock.Now().Before(r.until) {
		return r.why
	}
	return nil
}

// abstention is why the node takes part in nothing for now: others coordinate its keys.
func (n *snapshot) abstention() error {
	return cmp.Or(n.unavailable(), n.duplicateError(), n.refillError())
}
