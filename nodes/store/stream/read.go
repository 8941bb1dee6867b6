package stream

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"dht/events"
	"dht/nodes/store"
	"dht/nodes/store/segment"
)

// readWithin is how long a reader waits for the stream.
const readWithin = 2 * time.Second

// Read implements [store.Log].
func (l *log) Read(key []byte, at segment.Place) (events.Record, error) {
	ctx, cancel := context.WithTimeout(context.Background(), readWithin)
	defer cancel()
	seq := sequenceOf(at)
	m, err := l.stream.GetMsg(ctx, seq)
	// The answer that there is no such message may have come from a lagging replica. Ask the leader.
	if errors.Is(err, jetstream.ErrMsgNotFound) && seq >= l.first.Load() {
		m, err = l.stored(ctx, request{Seq: seq})
	}

	switch {
	case err == nil:
		return recordAt(key, m.Data, at)
	// A compaction has purged the message, after it appended the current records anew.
	case seq < l.first.Load():
		return events.Record{}, store.ErrMoved
	case errors.Is(err, jetstream.ErrMsgNotFound):
		return events.Record{}, fmt.Errorf("%w: message %d is gone from stream %s", events.ErrCorrupt, seq, l.name)
	}
	return events.Record{}, fmt.Errorf("%w: read message %d of stream %s: %w", events.ErrUnreachable, seq, l.name, err)
}

// Ready implements [store.Log].
func (l *log) Ready() error {
	if why := l.trouble.Load(); why != nil {
		return fmt.Errorf("%w: stream %s does not accept writes: %w", events.ErrUnreachable, l.name, *why)
	}
	return l.Current()
}
