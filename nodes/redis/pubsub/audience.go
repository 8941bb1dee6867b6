package pubsub

import (
	"context"
	"encoding/json"
	"maps"
	"slices"
	"sync"
	"time"

	"dht/events"
	"dht/nodes/members"
	"dht/nodes/redis/glob"
)

// PUBLISH replies with the number of subscribers on all nodes, and must not wait for any of them. So each node
// announces its subscriptions to the others. This file keeps what they have announced, and announce.go sends this
// node's own.

// Peers reaches the other nodes. It must be safe for concurrent use.
type Peers interface {
	// Names returns the other nodes.
	Names() []string
	// Process describes one of them.
	Process(node string) members.Process
	// Patience returns how long a client may wait for a node to answer. It is 0 for a far one.
	Patience(node string) time.Duration
	// Announce sends a message to a node, and returns the result of its [Registry.AnswerAnnouncement]. Messages arrive
	// in order, even those that have timed out.
	Announce(ctx context.Context, node string, message []byte) ([]byte, error)
	// MaxMessage returns the size limit of a message.
	MaxMessage() int
}

// Subscription is a channel or a pattern, and the number of its subscribers.
type Subscription struct {
	Name      []byte `json:"name"`
	IsPattern bool   `json:"pattern,omitempty"`
	Count     int64  `json:"count"`
}

// announcement has the current counts of some subscriptions of a node. A count of 0 removes one.
type announcement struct {
	Node          string         `json:"node"`
	Run           events.Version `json:"run"`
	IsFirst       bool           `json:"first,omitempty"` // it replaces all earlier ones
	Subscriptions []Subscription `json:"subscriptions,omitempty"`
}

// accepted is the answer to an announcement that has been applied. After any other, the sender starts over.
const accepted = "ok"

// audiences holds the subscriptions of the other nodes. Each node limits the size of its own.
type audiences struct {
	mu     sync.RWMutex
	byNode map[string]*audience
}

// audience is the subscriptions of one process, with their counts.
type audience struct {
	run                events.Version
	channels, patterns map[string]int64
}

func (a *audience) table(patterns bool) map[string]int64 {
	if patterns {
		return a.patterns
	}
	return a.channels
}

// AnswerAnnouncement applies the announcement of another node, and returns the answer.
func (r *Registry) AnswerAnnouncement(message []byte) []byte {
	var m announcement
	if json.Unmarshal(message, &m) != nil {
		return nil
	}

	all := &r.others
	all.mu.Lock()
	defer all.mu.Unlock()
	if m.IsFirst {
		names := r.peers.Names()
		if !slices.Contains(names, m.Node) { // it has just joined, and tries again
			return nil
		}
		maps.DeleteFunc(all.byNode, func(node string, _ *audience) bool { return !slices.Contains(names, node) })
		all.byNode[m.Node] = &audience{m.Run, map[string]int64{}, map[string]int64{}}
	}
	a := all.byNode[m.Node]
	if a == nil || a.run != m.Run {
		return nil
	}

	for _, s := range m.Subscriptions {
		if table := a.table(s.IsPattern); s.Count > 0 {
			table[string(s.Name)] = s.Count
		} else {
			delete(table, string(s.Name))
		}
	}
	return []byte(accepted)
}

// isCurrent reports whether the process that has announced a still has its clients.
func (r *Registry) isCurrent(node string, a *audience) bool {
	p := r.peers.Process(node)
	return p.IsUp && p.Run.Compare(a.run) <= 0 // an announcement may precede the first heartbeat
}

// otherReceivers returns the number of subscribers of channel on the other nodes.
func (r *Registry) otherReceivers(channel []byte) (total int64) {
	r.others.mu.RLock()
	defer r.others.mu.RUnlock()
	for node, a := range r.others.byNode {
		n := a.channels[string(channel)]
		for pattern, count := range a.patterns {
			if glob.Match([]byte(pattern), channel) {
				n += count
			}
		}

		if n > 0 && r.isCurrent(node, a) {
			total += n
		}
	}
	return total
}

// addAnnounced adds to counts the selected subscriptions of the nodes that are up, and have not answered a census.
func (r *Registry) addAnnounced(counts map[string]int64, s Selection, answered map[string]bool) {
	r.others.mu.RLock()
	defer r.others.mu.RUnlock()
	for node, a := range r.others.byNode {
		if answered[node] || !r.isCurrent(node, a) {
			continue
		}
		for name, n := range selected(a.table(s.Patterns), s) {
			counts[name] += n
		}
	}
}
