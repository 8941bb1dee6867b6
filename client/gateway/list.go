package gateway

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"unicode/utf8"

	"dht/client"
	"dht/events"
	"dht/nodes/access"
)

const (
	defaultPage = 100
	maxPage     = 1000
)

// page is the reply to dht.any.keys. It must fit in one NATS message, so it may have fewer keys than the request
// allows.
type page struct {
	Node string   `json:"node"`
	Keys []entry  `json:"keys"`
	Next *request `json:"next,omitempty"` // the request for the following page; nil on the last one
}

// entry is one key of a page.
type entry struct {
	client.KeyText
	Version events.Version `json:"version"`
	Expires int64          `json:"expires,omitempty"`
	Bytes   int64          `json:"bytes"`
	Value   *string        `json:"value,omitempty"`
	Value64 []byte         `json:"value64,omitempty"`
	Omitted bool           `json:"omitted,omitempty"` // the value does not fit in a page

	key  []byte
	gone bool // it was deleted after it was listed
}

// List implements [bus.Gateway].
func (g *Gateway) List(ctx context.Context, message []byte, user *access.User, maxBytes int) ([]byte, error) {
	r, err := parseRequest(message, "prefix", "after", "limit", "values")
	if err != nil {
		return nil, err
	}
	if r.Limit < 0 {
		return nil, fmt.Errorf("%w: limit %d: use a number from 1 to %d", events.ErrBadRequest, r.Limit, maxPage)
	}
	prefix, err := user.MayList(r.prefix())
	if err != nil {
		return nil, err
	}
	c, _, err := g.connect()
	if err != nil {
		return nil, err
	}

	limit := min(cmp.Or(r.Limit, defaultPage), maxPage)
	listed, err := c.Page(ctx, client.Listing{Prefix: prefix, After: r.after(), Limit: limit, Once: true})
	if err != nil {
		return nil, err
	}
	if len(listed.Faults) > 0 {
		return nil, fmt.Errorf("the listing would be incomplete: %w", listed.Faults[0].Err)
	}

	entries := entriesOf(listed.Keys)
	if r.Values {
		if entries, err = readValues(ctx, c, entries, maxBytes); err != nil {
			return nil, err
		}
	}
	more := listed.More || len(entries) < len(listed.Keys)
	return encode(g.newPage(r, entries, more, maxBytes)), nil
}

func entriesOf(keys []client.Key) []entry {
	entries := make([]entry, len(keys))
	for i, k := range keys {
		entries[i] = entry{
			KeyText: client.TextOf(k.Key),
			Version: k.Version,
			Expires: k.Expires,
			Bytes:   k.Bytes,
			key:     k.Key,
		}
	}
	return entries
}

// readValues returns the first entries with their values: at least one entry, and no more than can fit in maxBytes. An
// entry has no value if it is marked as gone or omitted.
func readValues(ctx context.Context, c *client.Client, entries []entry, maxBytes int) ([]entry, error) {
	var keys [][]byte
	total := int64(0)
	for _, e := range entries {
		total += e.Bytes
		if total > int64(maxBytes) && len(keys) > 0 {
			break
		}
		keys = append(keys, e.key)
	}

	for i, r := range c.GetMany(ctx, keys) {
		e := &entries[i]
		switch {
		case errors.Is(r.Err, events.ErrNotFound):
			e.gone = true
		case errors.Is(r.Err, events.ErrTooLarge): // the value exceeds the NATS server's message size
			e.Omitted = true
		case r.Err != nil:
			return nil, r.Err
		default:
			e.setValue(&r.Result)
		}
	}
	return entries[:len(keys)], nil
}

// setValue takes the version from r too, because the key may have changed since it was listed.
func (e *entry) setValue(r *client.Result) {
	e.Version = r.Version
	e.Expires = r.Expires
	e.Bytes = int64(len(r.Value))
	if utf8.Valid(r.Value) {
		e.Value = new(string(r.Value))
	} else {
		e.Value64 = r.Value
	}
}

func (e *entry) omitValue() {
	e.Value = nil
	e.Value64 = nil
	e.Omitted = true
}

// newPage returns a page with as many entries as fit in maxBytes. It leaves out the entries that are gone. more reports
// whether keys follow the last of entries.
func (g *Gateway) newPage(r request, entries []entry, more bool, maxBytes int) page {
	p := page{Node: g.options.Node, Keys: []entry{}}
	space := maxBytes - maxRequest // leave room for Next
	var last []byte
	for _, e := range entries {
		size := len(encode(e))
		if size > space && len(p.Keys) > 0 {
			more = true
			break
		}

		// The first entry is always sent, if necessary without its value, so that the listing makes progress.
		if size > space && r.Values {
			e.omitValue()
		}
		if !e.gone {
			p.Keys = append(p.Keys, e)
			space -= size
		}
		last = e.key
	}

	if more {
		after := client.TextOf(last)
		r.After = after.Key
		r.After64 = after.Key64
		p.Next = &r
	}
	return p
}
