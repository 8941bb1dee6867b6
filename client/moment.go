package client

import (
	"bytes"
	"cmp"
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
	"dht/nodes/placement"
)

// This file has the two ways in which a [Client.Snapshot] reads history. An admin asks all nodes, and so depends on no
// single one. Any other login has one node do that for it; see package moment.

// openSnapshotHistory returns the history of the keys with prefix from now on.
func (c *Client) openSnapshotHistory(ctx context.Context, prefix []byte) (moment.Source, error) {
	source, err := c.OpenMoment(ctx, prefix)
	if !errors.Is(err, past.ErrNotAdmin) {
		return source, err
	}

	m, err := c.Map(ctx)
	if err != nil {
		return nil, err
	}
	var first error
	for _, node := range c.nearestNodes(m) {
		send := func(ctx context.Context, body []byte) ([]byte, error) {
			return c.requestMoment(ctx, node, prefix, body)
		}
		if source, err = moment.Open(ctx, send, c.transport.MaxMessage()/2); err == nil {
			return source, nil
		}
		first = cmp.Or(first, err)
	}
	return nil, cmp.Or(first, errNoNodeUp)
}

// requestMoment sends one request of a session to its node.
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

// OpenMoment is for nodes, which read history on behalf of a client's [Client.Snapshot]. Programs call that instead.
// Errors include those of [Client.Checkpoint].
func (c *Client) OpenMoment(ctx context.Context, prefix []byte) (moment.Source, error) {
	// A cached map also lets the first checkpoint leave out the nodes that it can do without.
	if m, err := c.Map(ctx); err == nil && m.Copies() == events.EveryMatch {
		return nil, fmt.Errorf(`%w: with copies = "every-match", keys have no history`, ErrNoHistory)
	}

	h := &ownMoment{client: c, ctx: ctx, prefix: prefix}
	var err error
	if _, h.checked, err = h.checkpoint(); err != nil {
		return nil, err
	}
	return h, nil
}

// ownMoment is the [moment.Source] of a client that may read history.
type ownMoment struct {
	client *Client
	ctx    context.Context
	prefix []byte

	moment  time.Time // zero before the first check
	checked time.Time // up to when the touched keys have been reported
}

// checkpoint is like [Client.Checkpoint], but does not wait long for a node that the others can do without, such as a
// sleeping leaf. Each write is on a majority of its owners, and so on a node of the returned reader.
func (h *ownMoment) checkpoint() (*past.Reader, time.Time, error) {
	r, err := h.client.openHistoryUntil(h.ctx, nil, func(answered []events.Info) bool {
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

	now, err := r.Checkpoint(h.ctx)
	return r, now, err
}

func (h *ownMoment) Touched(visit func(key []byte)) error {
	r, now, err := h.checkpoint()
	if err != nil {
		return err
	}

	err = replayCluster(r).TouchedSince(h.checked.UnixMilli(), h.prefix, visit)
	h.checked = now
	if h.moment.IsZero() {
		h.moment = now
	}
	return err
}

func (h *ownMoment) Past(keys [][]byte) iter.Seq2[events.Record, error] {
	return func(yield func(events.Record, error) bool) {
		for item, err := range h.client.DumpAt(h.ctx, h.moment, DumpAtOptions{Keys: keys}) {
			if !yield(events.Record{Key: item.Key, Value: item.Value, Version: item.Version, Expires: item.Expires}, err) {
				return
			}
		}
	}
}

func (*ownMoment) Close() {}
