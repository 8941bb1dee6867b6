package replica

import (
	"slices"
	"sync/atomic"

	"dht/events"
	"dht/events/quorum"
)

// This file keeps keys readable on a full disk. The store has a reserve for the writes without which a key cannot be
// read: the release of a lock, and the write-back of a record that too few owners have stored.

// storeIsFull reports whether the store refuses values for lack of space.
func (n *Node) storeIsFull() bool {
	s, hasDisk := n.Store.(interface{ IsFull() bool })
	return hasDisk && s.IsFull()
}

// isNeededWriteBack reports whether the accept r is a write-back that cannot reach a quorum without this node. Any
// other would only waste the reserve of a full disk.
func (n *nodeUnderMap) isNeededWriteBack(r *events.Request) bool {
	if r.Cause != events.CauseCopy || r.Repair {
		return false
	}

	owners := n.Map.Names(n.Map.Owners(r.Key, nil))
	impaired := n.members.View().Impaired
	others := slices.DeleteFunc(n.members.UpAmong(owners, n.Clock.Now()), func(name string) bool {
		return name == n.Name || slices.Contains(impaired, name)
	})
	return len(others) < quorum.Needed(events.LevelQuorum, len(owners))
}

// splitAtLocks divides a message of writes on a full disk, so that each request for a locked key is a part of its own.
// The store refuses a message as a whole, and a release must not fail because of another request's value. It returns
// nil if the disk is not full.
func (n *nodeUnderMap) splitAtLocks(op events.Op, reqs []events.Request) (parts [][]events.Request) {
	stores := op.Writes() || op == events.OpAccept
	if len(reqs) == 1 || !stores || !n.storeIsFull() {
		return nil
	}

	first := 0
	lastWasAlone := false
	for i := range reqs {
		r := &reqs[i]
		isAlone := n.HoldsIntent(r.Key) || op == events.OpAccept && n.isNeededWriteBack(r)
		if i > 0 && (isAlone || lastWasAlone) {
			parts = append(parts, reqs[first:i])
			first = i
		}
		lastWasAlone = isAlone
	}
	return append(parts, reqs[first:])
}

// doParts executes the parts of a message in order, and replies with their answers, which it collects in all.
func (n *nodeUnderMap) doParts(op events.Op, parts [][]events.Request, all []events.Answer, limited bool,
	reply func([]events.Answer)) {
	var unanswered atomic.Int32
	unanswered.Store(int32(len(parts)))

	rest := all
	for _, part := range parts {
		own := rest[:len(part)]
		rest = rest[len(part):]
		n.do(op, part, nil, limited, func(answers []events.Answer) {
			copy(own, answers)
			if unanswered.Add(-1) == 0 {
				reply(all)
			}
		})
	}
}
