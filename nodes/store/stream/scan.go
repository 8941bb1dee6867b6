package stream

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/nats-io/nats.go/jetstream"
)

const (
	// readAhead and messagesAhead limit the bytes and messages in flight during a scan.
	readAhead     = 16 << 20
	messagesAhead = 10_000
	// heartbeat is the consumer's idle heartbeat interval. Two missed heartbeats fail the read.
	heartbeat = time.Second
	// consumerTTL is how long the servers keep an abandoned consumer.
	consumerTTL = 30 * time.Second
)

// message is one message of the stream. It holds a batch, which is the entries of one write of the journal, or one part
// of a batch that is too large for one message.
type message struct {
	seq  uint64
	part part
	data []byte
}

// scan calls each for every message with a sequence number in [from, through], in order. A message with the journal's
// metadata (a note) appears as an empty batch. scan does not retry. It avoids JetStream's ordered consumers, because
// they retry forever regardless of ctx.
func (l *log) scan(ctx context.Context, from, through uint64, each func(message) error) (err error) {
	if from > through {
		return nil
	}
	messages, end, err := l.read(ctx, max(from, l.first.Load()))
	if err != nil {
		return fmt.Errorf("read stream %s: %w", l.name, err)
	}
	defer end()

	var seq, delivered uint64
	for seq < through {
		m, err := messages.Next(jetstream.NextContext(ctx))
		if err != nil {
			return fmt.Errorf("read stream %s after message %d: %w", l.name, seq, err)
		}
		meta, err := m.Metadata()
		if err != nil {
			return fmt.Errorf("read stream %s after message %d: %w", l.name, seq, err)
		}

		// Messages are not acknowledged, so only the consumer's own numbering reveals a loss.
		delivered++
		if meta.Sequence.Consumer != delivered {
			return fmt.Errorf("read stream %s after message %d: some were lost in transit", l.name, seq)
		}
		seq = meta.Sequence.Stream
		if seq > through {
			return nil
		}

		// A note keeps these defaults: no data, and part 1 of 1.
		batch := message{seq: seq, part: part{1, 1}}
		if m.Subject() == l.records() {
			batch.data = m.Data()
			batch.part, err = parsePart(m.Headers().Get(headerPart))
		}
		if err == nil {
			err = each(batch)
		}
		if err != nil {
			return fmt.Errorf("stream %s: %w", l.name, err)
		}
	}
	return nil
}

// within caps n at limit, unless limit is 0.
func within[T int | time.Duration](n, limit T) T {
	if limit > 0 {
		return min(n, limit)
	}
	return n
}

// read starts a consumer at sequence from. The caller must call end.
func (l *log) read(ctx context.Context, from uint64) (messages jetstream.MessagesContext, end func(), err error) {
	asking, cancel := context.WithTimeout(ctx, 2*ackWithin)
	defer cancel()
	consumer, err := l.stream.CreateConsumer(asking, jetstream.ConsumerConfig{
		DeliverPolicy: jetstream.DeliverByStartSequencePolicy, OptStartSeq: from,
		AckPolicy: jetstream.AckNonePolicy, MemoryStorage: true, Replicas: 1,
		InactiveThreshold: within(consumerTTL, l.stream.CachedInfo().Config.ConsumerLimits.InactiveThreshold)})
	if err != nil {
		return nil, nil, err
	}
	forget := func() error {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), ackWithin)
		defer cancel()
		return l.stream.DeleteConsumer(ctx, consumer.CachedInfo().Name)
	}

	// Pull within the limits that the servers may have set for the consumer. A pull request lasts for four heartbeats.
	// If a limit shortens the request, the heartbeat interval shrinks in proportion.
	limits := consumer.CachedInfo().Config // the servers may have limits for it
	messages, err = consumer.Messages(
		jetstream.PullMaxMessagesWithBytesLimit(within(messagesAhead, limits.MaxRequestBatch),
			within(readAhead, limits.MaxRequestMaxBytes)),
		jetstream.PullExpiry(within(4*heartbeat, limits.MaxRequestExpires)),
		jetstream.PullHeartbeat(within(4*heartbeat, limits.MaxRequestExpires)/4))
	if err != nil {
		return nil, nil, errors.Join(err, forget())
	}
	return messages, func() {
		messages.Stop()
		_ = forget() // otherwise it expires
	}, nil
}
