package stream

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"time"

	"github.com/nats-io/nats.go/jetstream"
	"github.com/nats-io/nuid"

	"dht/events"
	"dht/nodes/store"
	"dht/nodes/store/segment"
)

// This file reads a JetStream stream into a journal. The words:
//
//   - A note is a message with the journal's metadata.
//   - A batch is the entries of one write. It may span several messages. Each message has a [part], which says that it
//     is number i of the n messages of its batch.
//   - The holder is the process that has the node's [lease], and so acts as the node.
//   - A standby is a process that replays the stream while it waits to become the holder.

// Owner implements [store.Log]. It also stops earlier writers, by appending the last note again. A write succeeds only
// if the stream ends at the sequence number that its writer expects. The note changes that number, so the writes of
// earlier writers fail from then on.
func (l *log) Owner(ctx context.Context) (store.Ownership, error) {
	err := l.persist(ctx, "read the stream's owner", l.stopEarlierWriters)
	return l.meta, err
}

// stopEarlierWriters is one attempt of [log.Owner].
func (l *log) stopEarlierWriters(ctx context.Context) error {
	l.writer = nuid.Next()
	info, err := l.stream.Info(ctx)
	if err != nil {
		return fmt.Errorf("look up stream %s: %w", l.name, err)
	}
	if l.loaded > info.State.LastSeq { // the servers lost messages that were already replayed
		return &finalError{errPurged}
	}
	l.last = info.State.LastSeq
	l.created = info.Created
	l.first.Store(max(info.State.FirstSeq, 1))

	note, err := l.stored(ctx, request{Last: l.notes()})
	switch {
	case errors.Is(err, jetstream.ErrMsgNotFound) && info.State.LastSeq == 0: // a new stream has no previous holder
		// The lease may be used at once, without waiting for an earlier one to end.
		l.lease.from.Store(0)
		return nil
	case errors.Is(err, jetstream.ErrMsgNotFound):
		return fmt.Errorf("%w: stream %s does not name its owner", events.ErrCorrupt, l.name)
	case err != nil:
		return err
	}
	// ErrWrongFolder means that a newer release has written the note; see [store.Format]. A retry cannot help.
	if err = l.readNote(note); errors.Is(err, events.ErrWrongFolder) {
		return &finalError{fmt.Errorf("read the owner of stream %s: %w", l.name, err)}
	}
	if err != nil {
		return fmt.Errorf("%w: owner of stream %s: %w", events.ErrCorrupt, l.name, err)
	}

	err = l.Note(ctx, l.meta)
	switch {
	case errors.Is(err, errAnother): // a last write by the previous holder; retry
		// The failed write has marked this process as replaced, although it is only now taking over.
		l.replaced.Store(false)
		// Return only the text, because an error that wraps errAnother would mean that this process has been replaced.
		return errors.New(err.Error())
	case errors.Is(err, events.ErrReadOnly): // no other process can write either
		l.options.Log.Warn("the stream is full; opening it anyway", "stream", l.name, "err", err)
		err = nil
	}
	l.openedAt = l.last
	return err
}

func (l *log) readNote(note *jetstream.RawStreamMsg) (err error) {
	if text := note.Header.Get(headerNewest); text != "" {
		l.newest, err = events.ParseVersion([]byte(text))
		if err != nil {
			return err
		}
	}
	return json.Unmarshal(note.Data, &l.meta)
}

// Load implements [store.Log]. It resumes where the standby's replay stopped.
func (l *log) Load(ctx context.Context, j *store.Journal) error {
	// The note has the journal's newest version, whose own record may be gone from the stream.
	j.Observe(l.newest)
	err := l.persist(ctx, "read the stream", func(ctx context.Context) error { return l.replay(ctx, j, l.last) })
	if err != nil {
		return err
	}
	j.Loaded()
	return j.Err()
}

// errPurged reports that unread messages were purged. They may have contained deletes.
var errPurged = errors.New("the stream was cleaned faster than it was read")

// replay applies the unread messages up to sequence through to j.
func (l *log) replay(ctx context.Context, j *store.Journal, through uint64) error {
	logged := time.Now()
	return l.scan(ctx, l.loaded+1, through, func(m message) error {
		// A standby passes math.MaxUint64 to follow the stream without end, and has no progress to report.
		if now := time.Now(); now.Sub(logged) > logAfter && through != math.MaxUint64 {
			logged = now
			l.options.Log.Info("reading the journal", "stream", l.name, "done", fmt.Sprintf("%d%%", 100*m.seq/through))
		}
		// A gap in the sequence numbers means that messages were removed.
		if l.loaded != 0 && m.seq != l.loaded+1 {
			if err := l.missing(ctx, m.seq); err != nil {
				return err
			}
		}
		parts, err := replayMessage(j, l.parts, m)
		if err != nil {
			return &finalError{fmt.Errorf("%w; if dht did not write it, remove it: nats stream rmm %s %d", err, l.name, m.seq)}
		}
		// At the last message of a batch that spans several, remember which messages belong together.
		if m.part.i == m.part.n && m.part.n > 1 {
			l.batches.add(m.seq+1-uint64(m.part.n), m.seq)
		}
		l.loaded = m.seq
		l.parts = parts
		return nil
	})
}

// missing handles a gap before seq. A purge is an error. Messages that an operator deleted are only logged.
func (l *log) missing(ctx context.Context, seq uint64) error {
	info, err := l.stream.Info(ctx)
	if err != nil {
		return err
	}
	if info.State.FirstSeq > l.loaded+1 {
		return &finalError{errPurged}
	}
	l.options.Log.Error("messages were deleted from the stream: records stored only in them are lost", "stream", l.name,
		"from", l.loaded+1, "to", seq-1)
	return nil
}

// replayMessage applies the batch that m completes to j. For an incomplete batch it returns the parts so far.
func replayMessage(j *store.Journal, before []message, m message) ([]message, error) {
	parts := addPart(before, m)
	if len(parts) < m.part.n {
		return parts, nil
	}
	for _, p := range parts {
		err := decode(p.seq, p.data, func(a *events.Answer, at segment.Place) error {
			line := lineOf(a)
			return j.Replay(&line, at)
		})
		if err != nil {
			return nil, err
		}
	}
	return parts[:0], nil
}

// addPart adds m to parts, the messages of the current batch so far. If m does not continue that batch, it discards
// the incomplete batch, and starts a new one if m is a first part.
func addPart(parts []message, m message) []message {
	n := len(parts)
	continues := n > 0 && m.part.i == n+1 && m.part.n == parts[0].part.n && m.seq == parts[n-1].seq+1
	if !continues {
		parts = parts[:0]
	}
	if m.part.i != len(parts)+1 { // what came before is missing
		return parts
	}
	return append(parts, m)
}
