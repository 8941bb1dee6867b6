package pubsub

import (
	"context"
	"time"

	"dht/events/util/sleep"
)

// disconnectInterval is the shortest time between two rounds of disconnects. Each makes the clients read their keys
// again, which an unstable link must not cause all the time.
const disconnectInterval = 30 * time.Second

// markStale schedules the disconnect of the subscribers that have not learned of a loss. A closed connection is the
// only sign of lost notifications that programs written for Redis know.
func (h *Hub) markStale() {
	for sub := range h.unaware() {
		sub.stale.Store(true)
	}

	select {
	case h.lossEnded <- struct{}{}:
	default:
	}
}

// disconnectStale disconnects the stale subscribers until ctx is done. A round that comes too soon is postponed rather
// than skipped, because no further loss may follow.
func (h *Hub) disconnectStale(ctx context.Context) {
	for {
		select {
		case <-h.lossEnded:
		case <-ctx.Done():
			return
		}
		if sleep.For(ctx, time.Until(h.nextDisconnect)) != nil {
			return
		}

		for sub := range h.unaware() {
			if sub.stale.Swap(false) {
				sub.disconnect()
				h.nextDisconnect = time.Now().Add(disconnectInterval)
			}
		}
	}
}

// unaware returns the subscribers that receive notifications, and do not listen to [BehindChannel].
func (h *Hub) unaware() map[*Subscriber]bool {
	h.mu.RLock()
	defer h.mu.RUnlock()

	found := map[*Subscriber]bool{}
	for _, table := range []map[string]map[*Subscriber]bool{h.byName, h.patterns} {
		for _, subscribers := range table {
			for sub, notified := range subscribers {
				if notified && !h.byName[string(sub.space)+BehindChannel][sub] {
					found[sub] = true
				}
			}
		}
	}
	return found
}
