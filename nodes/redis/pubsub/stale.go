package pubsub

import (
	"context"
	"strings"
	"time"

	"dht/events/util/chans"
	"dht/events/util/sleep"
	"dht/nodes/database"
)

// The change feed can lose keyspace notifications, and the bus can lose published messages. The subscribers that listen
// to [BehindChannel] are told. The others are stale, and are disconnected: a closed connection is the only sign of a
// loss that programs written for Redis know.

// sources is a set of the things that a subscriber receives.
type sources = uint32

const (
	notifications sources = 1 << iota
	published
)

// disconnectInterval is the shortest time between two rounds of disconnects. Each round makes the clients read their
// keys again, and an unstable link must not make them do so all the time.
const disconnectInterval = 30 * time.Second

// tellBehind sends the reason of a loss to the subscribers of [BehindChannel].
func (r *Registry) tellBehind(why string) {
	for _, name := range r.Names(false) {
		if database.SpaceOf([]byte(name)).ChannelName(name) != BehindChannel {
			continue
		}
		r.each([]byte(name), func(sub *Subscriber, pattern []byte, notified bool) {
			if pattern == nil && notified {
				sub.send(nil, []byte(name), []byte(why))
			}
		})
	}
}

// markStale schedules the disconnect of the subscribers that have not learned of a loss.
func (r *Registry) markStale(lost sources) {
	for sub, received := range r.unaware() {
		sub.stale.Or(received & lost)
	}

	chans.Signal(r.lossEnded)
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
		for sub, received := range r.unaware() {
			if sub.stale.Swap(0)&received != 0 {
				sub.disconnect()
				r.nextDisconnect = time.Now().Add(disconnectInterval)
			}
		}
	}
}

// unaware returns the subscribers that do not listen to [BehindChannel], and what each receives.
func (r *Registry) unaware() map[*Subscriber]sources {
	r.mu.RLock()
	defer r.mu.RUnlock()

	found := map[*Subscriber]sources{}
	for _, table := range []map[string]map[*Subscriber]bool{r.byName, r.patterns} {
		for name, subscribers := range table {
			for sub, notified := range subscribers {
				if r.byName[string(sub.space)+BehindChannel][sub] {
					continue
				}
				if notified {
					found[sub] |= notifications
				}
				if !strings.HasPrefix(name[len(sub.space):], notifyPrefix) {
					found[sub] |= published
				}
			}
		}
	}
	return found
}
