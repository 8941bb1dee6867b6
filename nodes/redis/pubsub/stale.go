package pubsub

import (
	"context"
	"slices"
	"strings"
	"time"

	"dht/events/util/chans"
	"dht/events/util/sleep"
	"dht/nodes/database"
	"dht/nodes/published"
)

// The change feed can lose keyspace notifications, and the bus can lose published messages. The subscribers that listen
// to [BehindChannel] are told. The others are stale, and are disconnected: a closed connection is the only sign of a
// loss that programs written for Redis know.
//
// Many programs that subscribe to messages exit when their connection closes. So lost messages make a subscriber stale
// only if this node was itself away, and only if they may be for that subscriber.

// sources is a set of the things that a subscriber receives.
type sources = uint32

const (
	notifications sources = 1 << iota
	messages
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

// reportLostMessages is called when the bus may have lost published messages.
func (r *Registry) reportLostMessages(loss published.Loss) {
	r.tellBehind(loss.Why)
	if loss.Away != "" {
		r.markStale(messages, loss.Concerns, "published messages were lost while this node was away: "+loss.Away)
	}
}

// markStale schedules the disconnect of the subscribers that a loss concerns, and that have not learned of it.
func (r *Registry) markStale(lost sources, concerns func(database.Space) bool, why string) {
	for sub, received := range r.unaware(concerns) {
		if received&lost != 0 {
			sub.staleWhy.Store(&why)
			sub.stale.Or(lost)
		}
	}

	chans.Signal(r.lossEnded)
}

// everySpace selects all subscribers.
func everySpace(database.Space) bool { return true }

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
		r.disconnectRound()
	}
}

// disconnectRound disconnects the subscribers that are stale now.
func (r *Registry) disconnectRound() {
	// Check again who is unaware, because a stale subscriber may have unsubscribed, or subscribed to BehindChannel,
	// since the loss.
	var reasons []string // one for each subscriber
	for sub, received := range r.unaware(everySpace) {
		if sub.stale.Swap(0)&received != 0 {
			sub.disconnect()
			reasons = append(reasons, *sub.staleWhy.Load())
		}
	}
	count := len(reasons)
	if count == 0 {
		return
	}

	r.nextDisconnect = time.Now().Add(disconnectInterval)
	slices.Sort(reasons)
	r.log.Warn("disconnected Redis subscribers that may have missed messages; restart those that do not reconnect",
		"count", count, "reason", strings.Join(slices.Compact(reasons), "; "))
}

// unaware returns the subscribers in the selected spaces that do not listen to [BehindChannel], and what each receives.
func (r *Registry) unaware(selected func(database.Space) bool) map[*Subscriber]sources {
	r.mu.RLock()
	defer r.mu.RUnlock()

	found := map[*Subscriber]sources{}
	for _, table := range []map[string]map[*Subscriber]bool{r.byName, r.patterns} {
		for name, subscribers := range table {
			for sub, notified := range subscribers {
				if r.byName[string(sub.space)+BehindChannel][sub] || !selected(sub.space) {
					continue
				}
				if notified {
					found[sub] |= notifications
				}
				if !strings.HasPrefix(name[len(sub.space):], notifyPrefix) {
					found[sub] |= messages
				}
			}
		}
	}
	return found
}
