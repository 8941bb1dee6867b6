package client

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"iter"
	"slices"
	"time"

	"dht/client/internal/moment"
	"dht/client/internal/past"
	"dht/events"
	"dht/events/quorum"
	"dht/events/util/sleep"
	"dht/nodes/history"
	"dht/nodes/history/replay"
	"dht/nodes/placement"
)

// This file has the two ways in which a [Client.Snapshot] reads history. An admin asks all nodes. Any other login has a
// node do that for it; see package moment.

// beginSnapshot returns the history of the keys with prefix, and the time from which that can be read.
func (c *Client) beginSnapshot(ctx context.Context, prefix []byte) (moment.History, time.Time, error) {
	h := c.SnapshotHistory(prefix)
	now, err := h.Begin(ctx)
	if !errors.Is(err, past.ErrNotAdmin) {
		return h, now, err
	}

	m, err := c.Map(ctx)
	if err != nil {
		return nil, now, err
	}
	remote := &moment.Remote{MaxBytes: c.transport.MaxMessage() / 2}
	for _, node := range c.nearestNodes(m) {
		remote.Nodes = append(remote.Nodes, func(ctx context.Context, body []byte) ([]byte, error) {
			return c.requestMoment(ctx, node, prefix, body)
		})
	}
	now, err = remote.Begin(ctx)
	return remote, now, err
}

// requestMoment sends one request of a job to its node.
func (c *Client) requestMoment(ctx context.Context, node string, prefix, body []byte) ([]byte, error) {
	var answers []events.Answer
	request := func() error {
		return c.requestNode(ctx, node, events.OpKeys, func(reply []byte) bool {
			answers, _ = events.DecodeAnswers(bytes.Clone(reply))
			return len(answers) > 0
		}, events.Request{Prefix: prefix, Snapshot: true, After: body, Limit: 1})
	}

	err := request()
	if c.isTransient(err) && c.isUp(node) {
		err = request()
	}
	switch {
	case err != nil:
		return nil, err
	case answers[0].Code != "":
		return nil, quorum.Refusal(answers[0])
	case answers[0].Status != events.StatusFound: // it has listed keys instead
		return nil, fmt.Errorf("%w: %s cannot read history for this login: upgrade it", events.ErrRefused, node)
	}
	return answers[0].Value, nil
}

// SnapshotHistory is for nodes, which read history on behalf of a client's [Client.Snapshot]. Programs call that
// instead. Errors include those of [Client.Checkpoint].
func (c *Client) SnapshotHistory(prefix []byte) moment.History { return ownHistory{c, prefix} }

// ownHistory is the [moment.History] of a client that may read history.
type ownHistory struct {
	client *Client
	prefix []byte
}

func (h ownHistory) Begin(ctx context.Context) (time.Time, error) {
	// A cached map also lets the checkpoint leave out the nodes that it can do without.
	if m, err := h.client.Map(ctx); err == nil && m.Copies() == events.EveryMatch {
		return time.Time{}, fmt.Errorf(`%w: with copies = "every-match", keys have no history`, ErrNoHistory)
	}

	_, now, err := h.checkpoint(ctx)
	return now, err
}

// checkpoint is like [Client.Checkpoint], but does not wait long for a node that the others can do without, such as a
// sleeping leaf. Each write is on a majority of its owners, and so on a node of the returned reader.
func (h ownHistory) checkpoint(ctx context.Context) (*past.Reader, time.Time, error) {
	r, err := h.client.openHistoryUntil(ctx, nil, func(answered []events.Info) bool {
		m, _ := h.client.cachedMap()
		if m == nil {
			return false
		}
		absent := slices.DeleteFunc(m.Names(nil), func(name string) bool { return infoOf(answered, name) != nil })
		return m.Needs(h.prefix, []*placement.Map{}).Tolerates(absent)
	})
	if err != nil {
		return nil, time.Time{}, err
	}

	now, err := r.Checkpoint(ctx)
	return r, now, err
}

func (h ownHistory) Touched(ctx context.Context, since time.Time, visit func(key []byte)) (time.Time, error) {
	r, now, err := h.checkpoint(ctx)
	if err != nil {
		return now, err
	}
	return now, replayCluster(r).TouchedSince(since.UnixMilli(), h.prefix, visit)
}

func (h ownHistory) Past(ctx context.Context, at time.Time, keys [][]byte) iter.Seq2[events.Record, error] {
	return func(yield func(events.Record, error) bool) {
		// read reports whether the state is uncertain, unless it is the last attempt. Nothing has been yielded then.
		read := func(isLast bool) (mustRepeat bool) {
			selection := replay.Selection{Keys: keys, LikeGet: true, Whole: true}
			for item, err := range h.client.stateAt(ctx, at, selection, nil) {
				if errors.As(err, new(*UncertainError)) && !isLast {
					return true
				}
				r := events.Record{Key: item.Key, Value: item.Value, Version: item.Version, Expires: item.Expires}
				if !yield(r, err) {
					break
				}
			}
			return false
		}

		// If a node has died amid a transaction, the others record its outcome within two seconds.
		if read(false) {
			_ = sleep.For(ctx, history.Window/2) // the next read reports the error
			read(true)
		}
	}
}
