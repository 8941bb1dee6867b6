package nodes

import (
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"dht/events"
	"dht/nodes/placement"
)

// snapshot is the node by one cluster map. It never changes: an operation takes the
// one in force once, and so judges, stores and answers by the same map throughout.
type snapshot struct {
	*Node
	Map              *placement.Map
	index            int  // of the node in Map; -1: it has left, and brings home what it holds
	misplaced        int  // live keys that belong to other nodes
	misplacedRecords int  // records that do, tombstones too
	first            int  // live keys that it owned first by the map before, see [events.Repair]
	damaged          bool // some may be hidden
	clean            bool // there are none, and the owners have what is recorded here

	lastExpired int64 // the latest expiry time up to the store's watermark, in unix milliseconds

	superseded chan struct{} // closed when another map is in force
	dropped    atomic.Int64  // misplaced keys, since they were counted
}

// replicated reports whether each key has several copies, so that coordinators write.
func (n *snapshot) replicated() bool { return n.Map.Copies() > 1 }

// snapshotOf is the node by m, before it has looked through its records.
func (n *Node) snapshotOf(m *placement.Map) *snapshot {
	return &snapshot{Node: n, Map: m, index: m.Index(n.Name), superseded: make(chan struct{})}
}

// CountMisplaced counts anew what is recorded here and belongs to other nodes. Nothing is held up
// meanwhile; rest is called now and then, and an error of it ends the survey.
func (n *Node) CountMisplaced(rest func() error) error {
	before := n.current.Load()
	s := &snapshot{Node: n, Map: before.Map, index: before.index, superseded: before.superseded}
	if err := s.countRecords(rest); err != nil {
		return fmt.Errorf("survey the keys of %s: %w", n.Name, err)
	}
	s.first = max(s.first, before.first) // some were dropped since
	n.mapMu.Lock()
	defer n.mapMu.Unlock()
	if n.current.CompareAndSwap(before, s) { // else it counts by a map that is over
		n.members.SetMap(s.Map, n.members.View().Earlier, s.clean)
	}
	return nil
}

// barrier waits until the store shows all that it has decided so far. It does one thing
// after the other: whether this one succeeds does not matter.
func (n *Node) barrier() {
	done := make(chan struct{})
	n.Store.Apply(nil, func(error) { close(done) })
	<-done
}

// supersededError is why nothing more may be decided by this snapshot's map: the owners by a newer one
// have read by now what is recorded here. A store asks when it decides.
func (n *snapshot) supersededError() error {
	if m := n.writeMap.Load(); m != n.Map {
		return fmt.Errorf("%w: %s is in force by now", events.ErrStaleMap, m.ID())
	}
	return nil
}

// countRecords finds what an earlier map has left here. That never grows: a node that
// is no owner never stores a put.
func (n *snapshot) countRecords(rest func() error) error {
	now, before, watermark := n.ExpiryNow(), n.previousMap(), n.Store.ExpiryWatermark().UnixMilli()
	for after, more := []byte(nil), true; more; {
		records, left, err := n.Store.Scan(after, countPage)
		if errors.Is(err, events.ErrCorrupt) { // it still serves what is certain
			n.damaged, err = true, nil
		} else if err != nil {
			return err
		}
		for i := range records {
			n.count(&records[i], now)
			n.noteIntent(&records[i])
			if expires := records[i].Expires; expires <= watermark {
				n.lastExpired = max(n.lastExpired, expires)
			}
			if before != nil && records[i].Live(now) && before.Ordinal(before.Index(n.Name), records[i].Key) == 1 {
				n.first++
			}
			after = records[i].Key
		}
		if more = left && len(records) > 0; more {
			err = rest()
		}
		if err != nil {
			return err
		}
	}
	repaired := n.repaired.Load()
	n.clean = n.misplacedRecords == 0 && !n.damaged && !n.missing.Load() &&
		(n.Map.Copies() == 1 || n.index < 0 || n.Map.Epoch() == 1 || repaired != nil && *repaired == n.Map.ID())
	return nil
}

// previousMap is the map that this one follows, as long as that is not over; nil where there is none.
func (n *snapshot) previousMap() *placement.Map {
	if v := n.members.View(); v.Map == n.Map && len(v.Earlier) > 0 {
		return v.Earlier[0]
	}
	return nil
}

// countPage is how many records are looked at together.
const countPage = 500

// count notes it when a record belongs to another node.
func (n *snapshot) count(r *events.Record, now time.Time) {
	if n.Map.Ordinal(n.index, r.Key) > 0 {
		return
	}
	n.misplacedRecords++
	if r.Live(now) {
		n.misplaced++
	}
}
