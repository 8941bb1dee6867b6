package bus

import (
	"context"
	"slices"
	"sync"
	"time"

	"dht/events"
	"dht/nodes/feed"
	"dht/nodes/feed/natsfeed"
	"dht/nodes/placement"
)

// The Redis server follows the change feed for keyspace notifications and for clients that cache values. The feed is
// incomplete while too few owners of some key stream their changes. A loss tells the subscriber that it may have missed
// changes. See package feed.

// behindInterval is how often a loss is reported while the feed is incomplete. Each report flushes the clients' caches,
// so this limits how long a client keeps a value whose change it may have missed.
const behindInterval = 3 * time.Second

// Watch passes the changes of all keys to h, until stop is called. It returns when the nodes that are up have begun
// their streams. While the feed is incomplete, it also calls h.Behind periodically, from another goroutine.
func (c *Channels) Watch(h feed.Handler) (stop func(), err error) {
	conn, err := c.connection()
	if err != nil {
		return nil, err
	}

	o := natsfeed.Options{Handler: h, Conn: conn, Subjects: c.subjects, Up: c.isUp, Read: c.readStates,
		Timeout: c.timeout(),
		Map: func(context.Context, uint64) (*placement.Map, []*placement.Map, error) {
			view := c.Node.Members().View()
			return view.Map, view.EarlierInUse(), nil
		}}
	sub, err := natsfeed.Subscribe(context.Background(), o)
	if err != nil {
		return nil, err
	}

	ctx, cancel := context.WithCancel(context.Background())
	var running sync.WaitGroup
	running.Go(func() { superviseFeed(ctx, sub, o) })
	return func() {
		cancel()
		running.Wait()
	}, nil
}

// superviseFeed reports a loss at every behindInterval while sub is incomplete, and replaces sub if it has failed. It
// closes the subscription when ctx is done.
func superviseFeed(ctx context.Context, sub *natsfeed.Subscription, o natsfeed.Options) {
	defer func() { sub.Close() }()
	ticker := time.Tick(behindInterval)
	for {
		select {
		case <-ticker:
		case <-ctx.Done():
			return
		}

		if !sub.Complete() {
			o.Behind(feed.Loss{Why: "the change feed is incomplete", Ongoing: true})
		}

		// A subscription that has failed stays in place until another succeeds, so the next tick tries again.
		if sub.Err() == nil {
			continue
		}
		sub.Close()
		if next, err := natsfeed.Subscribe(ctx, o); err == nil {
			sub = next
			o.Behind(feed.Loss{Why: "the change feed was interrupted", Ongoing: !sub.Complete()})
		}
	}
}

// maxStateReads limits the reads that readStates has in flight.
const maxStateReads = 256

// readStates implements [natsfeed.Options.Read]. It returns the current version of each key, by quorum reads.
func (c *Channels) readStates(ctx context.Context, keys [][]byte) (states []feed.State) {
	for chunk := range slices.Chunk(keys, maxStateReads) {
		results := make([]chan feed.State, len(chunk))
		for i, key := range chunk {
			results[i] = make(chan feed.State, 1)
			if ctx.Err() != nil {
				continue
			}
			r := events.Request{Key: key, Head: true, Level: events.LevelQuorum}
			c.Do(events.OpGet, r, 0, func(a events.Answer, err error) {
				results[i] <- feed.State{Version: a.Version, Live: a.Status == events.StatusFound, Err: err}
			})
		}

		for _, result := range results {
			select {
			case state := <-result:
				states = append(states, state)
			case <-ctx.Done():
				states = append(states, feed.State{Err: ctx.Err()})
			}
		}
	}
	return states
}
