package pubsub

import (
	"context"
	"time"

	"dht/events/util/sleep"
)

// When the change feed has lost changes, subscribers of keyspace notifications have missed events. Those that listen to
// [BehindChannel] are told. The others are stale, and are disconnected: a closed connection is the only sign of lost
// notifications that programs written for Redis know.

// disconnectInterval is the shortest time between two rounds of disconnects. Each round makes the clients read their
// keys again, and an unstable link must not make them do so all the time.
const disconnectInterval = 30 * time.Second

// markStale schedules the disconnect of the subscribers that have not learned of a loss.
func (r *Registry) markStale() {
	for sub := range r.unaware() {
		sub.stale.Store(true)
	}

	select {
	case r.lossEnded <- struct{}{}:
	default:
	}
}

// disconnectStale disconnects the stale subscribers until ctx is done. A round that comes too soon is postponed rather
// than skipped. Otherwise the subscribers would stay stale until the next loss, which may never come.
func (r *Registry) disconnectStale(ctx context.Context) {
	for {
		select {
		case <-r.lossEnded:
		case <-ctx.Done():
			return
		}
		if sleep.For(ctx, time.Until(r.nextDisconnect)) != nil {
			return
		}

		// Check again who is unaware, because a stale subscriber may have unsubscribed, or subscribed to BehindChannel,
		// during the wait.
		for sub := range r.unaware() {
			if sub.stale.Swap(false) {
				sub.disconnect()
				r.nextDisconnect = time.Now().Add(disconnectInterval)
			}
		}
	}
}

// unaware returns the subscribers that receive notifications, and do not listen to [BehindChannel].
func (r *Registry) unaware() map[*Subscriber]bool {
	r.mu.RLock()
	defer r.mu.RUnlock()

	found := map[*Subscriber]bool{}
	for _, table := range []map[string]map[*Subscriber]bool{r.byName, r.patterns} {
		for _, subscribers := range table {
			for sub, notified := range subscribers {
				if notified && !r.byName[string(sub.space)+BehindChannel][sub] {
					found[sub] = true
				}
			}
		}
	}
	return found
}
