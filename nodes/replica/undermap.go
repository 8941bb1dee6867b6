package replica

import (
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"dht/events"
	"dht/nodes/placement"
)

// nodeUnderMap is the node under one cluster map. An operation loads the current one once, and so uses the same map
// throughout. Only the counter dropped changes after it is published.
//
// A record is misplaced if an earlier map has left it here, and this map gives its key to other nodes. Package repair
// hands such records over to their owners, and then drops them.
type nodeUnderMap struct {
	*Node
	Map              *placement.Map
	index            int  // of the node in Map; -1 if it is not a member
	misplacedKeys    int  // live keys that belong to other nodes
	misplacedRecords int  // all records that belong to other nodes, including tombstones
	firstOwned       int  // live keys whose first owner was this node under the previous map; see [events.Repair]
	damaged          bool // damage may hide some records
	handedOver       bool // no record is misplaced, and the owners have all that the node holds

	// lastExpired is the latest expiry time of a record that may have been reported as expired, in unix milliseconds.
	// Those are the records that expire no later than the store's expiry watermark.
	lastExpired int64

	mapChanged chan struct{} // closed when the map changes
	dropped    atomic.Int64  // misplaced keys dropped since the count
}

// replicated reports whether each key has several copies, so that coordinators write.
func (n *nodeUnderMap) replicated() bool { return n.Map.Copies() > 1 }

// underMap returns the node under m, with nothing counted yet.
func (n *Node) underMap(m *placement.Map) *nodeUnderMap {
	return &nodeUnderMap{Node: n, Map: m, index: m.Index(n.Name), mapChanged: make(chan struct{})}
}

// CountMisplaced recounts the records that belong to other nodes, without blocking requests. It calls rest between
// pages, and stops if that returns an error.
func (n *Node) CountMisplaced(rest func() error) error {
	before := n.current.Load()
	s := &nodeUnderMap{Node: n, Map: before.Map, index: before.index, mapChanged: before.mapChanged}
	if err := s.countRecords(rest); err != nil {
		return fmt.Errorf("survey the keys of %s: %w", n.Name, err)
	}
	s.firstOwned = max(s.firstOwned, before.firstOwned) // some may have been dropped

	n.mapMu.Lock()
	defer n.mapMu.Unlock()
	if n.current.CompareAndSwap(before, s) { // otherwise the map has changed meanwhile
		n.members.SetMap(s.Map, n.members.View().Earlier, s.handedOver)
	}
	return nil
}

// barrier waits until all changes queued so far are visible. It queues an empty change behind them. The store works in
// order, so that change completes last, whether or not it succeeds.
func (n *Node) barrier() {
	done := make(chan struct{})
	n.Store.Apply(nil, func(error) { close(done) })
	<-done
}

// supersededError returns an error if writes may no longer be decided under n.Map, because the new owners may have read
// the records already. It is called on the store's goroutine, when a write is about to be decided.
func (n *nodeUnderMap) supersededError() error {
	if m := n.writeMap.Load(); m != n.Map {
		return fmt.Errorf("%w: the current map is now %s", events.ErrStaleMap, m.ID())
	}
	return nil
}

// countRecords counts the misplaced records. Their number never increases, because a node stores no writes for keys
// that it does not own. The same scan fills in firstOwned and lastExpired, and finds the stored intents, which are the
// records that lock keys for a transaction.
func (n *nodeUnderMap) countRecords(rest func() error) error {
	now := n.ExpiryNow()
	before := n.previousMap()
	watermark := n.Store.ExpiryWatermark().UnixMilli()

	var after []byte
	for more := true; more; {
		records, left, err := n.Store.Scan(after, countPage)
		if errors.Is(err, events.ErrCorrupt) { // the node still serves what is certain
			n.damaged = true
			err = nil
		} else if err != nil {
			return err
		}

		for i := range records {
			n.count(&records[i], now)
			n.noteIntent(&records[i])
			if expires := records[i].Expires; expires <= watermark {
				n.lastExpired = max(n.lastExpired, expires)
			}
			// Ordinal is the node's position among the owners of the key, counted from 1.
			if before != nil && records[i].Live(now) && before.Ordinal(before.Index(n.Name), records[i].Key) == 1 {
				n.firstOwned++
			}
			after = records[i].Key
		}

		more = left && len(records) > 0
		if more {
			err = rest()
		}
		if err != nil {
			return err
		}
	}

	// With several copies, a new owner may also lack records that this node still owns. So the handover is complete
	// only once repair has compared the records under this map. That is not needed if the node is not a member, and so
	// owns nothing, or if this is the cluster's first map.
	repaired := n.repaired.Load()
	isRepaired := repaired != nil && *repaired == n.Map.ID()
	needsNoRepair := n.Map.Copies() == 1 || n.index < 0 || n.Map.Epoch() == 1
	n.handedOver = n.misplacedRecords == 0 && !n.damaged && !n.dataMissing.Load() && (needsNoRepair || isRepaired)
	return nil
}

// previousMap returns the map before this one while the change is in progress, and otherwise nil.
func (n *nodeUnderMap) previousMap() *placement.Map {
	if v := n.members.View(); v.Map == n.Map && len(v.Earlier) > 0 {
		return v.Earlier[0]
	}
	return nil
}

// countPage is how many records are scanned at a time.
const countPage = 500

// count counts r if it belongs to another node.
func (n *nodeUnderMap) count(r *events.Record, now time.Time) {
	if n.Map.Ordinal(n.index, r.Key) > 0 {
		return
	}
	n.misplacedRecords++
	if r.Live(now) {
		n.misplacedKeys++
	}
}
