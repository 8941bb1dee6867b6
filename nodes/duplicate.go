package nodes

import (
	"cmp"
	"fmt"
	"time"

	"dht/events"
)

// duplicate records that another process runs under this node's name.
type duplicate struct {
	why   error
	until time.Time
}

// fenceDuplicateFor exceeds any heartbeat interval. Once the other process is gone, it also leaves time to catch up
// with the writes that were missed.
const fenceDuplicateFor = 2 * time.Duration(events.LeafInterval) * events.BeatEvery

// FenceDuplicate makes the node refuse requests for a while, because another process has its name. The caller repeats
// it as long as that lasts. Each process lacks the other's promises and records, and neither can tell which is right.
func (n *Node) FenceDuplicate(why error) {
	why = fmt.Errorf("%w: stop one of the two; until then neither answers", why)
	n.duplicate.Store(&duplicate{why, n.Clock.Now().Add(fenceDuplicateFor)})
}

func (n *Node) duplicateError() error {
	if r := n.duplicate.Load(); r != nil && n.Clock.Now().Before(r.until) {
		return r.why
	}
	return nil
}

// abstention returns why the node serves nothing for now, so that others have to coordinate its keys.
func (n *snapshot) abstention() error {
	return cmp.Or(n.unavailable(), n.duplicateError(), n.refillError())
}
