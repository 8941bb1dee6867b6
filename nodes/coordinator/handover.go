package coordinator

import (
	"encoding/json"
	"time"

	"dht/events"
)

// recentWrite is a message of writes that its sender may send again.
type recentWrite struct {
	ID      []byte `json:"id"`
	Answers []byte `json:"answers"`
}

// maxHandoverBytes bounds the bytes of a handover, which delays a node's stop and start.
const maxHandoverBytes = 1 << 20

// Handover lists what became of the recent writes, for [Proposer.Resume] after a restart. It is called when the node
// takes no more requests. It returns nil unless it can list them all.
func (c *Proposer) Handover() []byte {
	o := c.dedup
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.now().Before(o.incompleteUntil) {
		return nil
	}
	recent, size := []recentWrite{}, 0
	for _, g := range []*generation{&o.old, &o.young} {
		for id, outcome := range g.byID {
			if !outcome.done {
				return nil
			}
			w := recentWrite{[]byte(id), events.AppendAnswers(nil, outcome.list()...)}
			if size += len(w.ID) + len(w.Answers); size > maxHandoverBytes {
				return nil
			}
			recent = append(recent, w)
		}
	}
	handover, _ := json.Marshal(recent) // bytes can always be encoded
	return handover
}

// Resume takes the handover of the node's last run, before the first request. A write that is sent again then gets
// its first answer, or is run if it never arrived. Without a handover its outcome is unknown, unless the node is new.
func (c *Proposer) Resume(handover []byte) {
	var recent []recentWrite
	if json.Unmarshal(handover, &recent) != nil && !c.isNew() {
		return
	}
	o := c.dedup
	o.mu.Lock()
	defer o.mu.Unlock()
	for _, w := range recent {
		answers, err := events.DecodeAnswers(w.Answers)
		if err != nil || len(answers) == 0 {
			return
		}
		known := &outcome{done: true}
		o.young.bytes += known.store(answers)
		o.add(string(w.ID), known)
	}
	o.incompleteUntil = time.Time{}
}

// isNew reports whether no earlier run of this node can have left a write anywhere: it has always kept the only copy
// of its keys, and has no record.
func (c *Proposer) isNew() bool {
	m := c.Node.Map()
	return m.Epoch() == 1 && m.Copies() == 1 && c.Node.Store.Newest().IsZero()
}
