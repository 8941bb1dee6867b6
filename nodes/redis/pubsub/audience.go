package pubsub

import (
	"bytes"

	"dht/nodes/redis/glob"
)

// Audience is a copy of a registry's subscriptions. PUBLISH replies with the number of subscribers on the client's
// node. When another node executes the client's transaction, it needs that number, so the client's node sends it an
// Audience.
type Audience struct {
	Channels []Subscription `json:"channels,omitempty"`
	Patterns []Subscription `json:"patterns,omitempty"`
}

// Subscription is a channel or a pattern, and the number of its subscribers.
type Subscription struct {
	Name  []byte `json:"name"`
	Count int64  `json:"count"`
}

// maxAudienceBytes limits the subscriptions of an [Audience] to about a thousand.
const maxAudienceBytes = 320 << 10

// Audience returns the current subscriptions, or nil if there are too many to send with a request.
func (r *Registry) Audience() *Audience {
	if r.size.Load() > maxAudienceBytes {
		return nil
	}
	r.mu.RLock()
	defer r.mu.RUnlock()
	return &Audience{Channels: countSubscribers(r.byName), Patterns: countSubscribers(r.patterns)}
}

func countSubscribers(table map[string]map[*Subscriber]bool) (list []Subscription) {
	for name, subscribers := range table {
		list = append(list, Subscription{[]byte(name), int64(len(subscribers))})
	}
	return list
}

// Receivers is like [Registry.Receivers].
func (a *Audience) Receivers(channel []byte) (n int64) {
	for _, s := range a.Channels {
		if bytes.Equal(s.Name, channel) {
			n += s.Count
		}
	}
	for _, s := range a.Patterns {
		if glob.Match(s.Name, channel) {
			n += s.Count
		}
	}
	return n
}
