package gateway

import (
	"cmp"
	"fmt"
	"time"

	"dht/events"
	"dht/events/eventlog"
	"dht/nodes/bus"
)

// This file has the messages of dht.any.read. logreader.go reads the entries, and tails.go waits for new ones.

// maxLogPage leaves room for the reader's last entry among the gets of one message.
const maxLogPage = 250

// releaseLag is how long a read waits after the watch has reported new entries. This node's copies are often still
// locked at that moment, and each get would then need a round at its key's coordinator.
const releaseLag = time.Millisecond

// position is a request on dht.any.read, and what a reply returns as the next one.
type position struct {
	Prefix   string `json:"prefix,omitempty"`
	Prefix64 []byte `json:"prefix64,omitempty"`
	After    *int64 `json:"after,omitempty"` // nil begins with the oldest entry that is kept
	Sum      string `json:"sum,omitempty"`   // of the entry with the number After; see [eventlog.Sum]
	Limit    int64  `json:"limit,omitempty"`
	Wait     int64  `json:"wait,omitempty"` // in milliseconds
}

func (p *position) log() []byte { return append([]byte(p.Prefix), p.Prefix64...) }

func (p *position) after() int64 { return *cmp.Or(p.After, new(int64)) }

// logPage is the reply on dht.any.read.
type logPage struct {
	Node    string     `json:"node"`
	Entries []logEntry `json:"entries"`
	Last    int64      `json:"last"`
	Next    *position  `json:"next,omitempty"`

	Code    events.Code    `json:"code,omitempty"`
	Subcode events.Subcode `json:"subcode,omitempty"`
	Error   string         `json:"error,omitempty"`
	Missed  int64          `json:"missed,omitempty"`
}

type logEntry struct {
	Number int64  `json:"number"`
	At     int64  `json:"at,omitempty"`
	Sum    string `json:"sum"`
	entry
}

func parsePosition(message []byte) (p position, err error) {
	if _, err := parseFields(message, &p, "prefix", "after", "sum", "limit", "wait"); err != nil {
		return p, err
	}

	switch {
	case p.after() < 0 || p.after() > eventlog.MaxNumber:
		err = fmt.Errorf("%w: after %d: use the number of an entry, or 0", events.ErrBadRequest, p.after())
	case p.Limit < 0:
		err = fmt.Errorf("%w: limit %d: use a number from 1 to %d", events.ErrBadRequest, p.Limit, maxLogPage)
	}
	return p, cmp.Or(eventlog.CheckName(p.log()), err, checkWait(p.Wait))
}

// read returns the reply to a request on dht.any.read. It describes the last entry in e.
func (g *Gateway) read(poll bus.Poll, e *events.Event) ([]byte, error) {
	p, err := parsePosition(poll.Message)
	if err != nil {
		return nil, err
	}
	e.Key = p.log()

	checkRights := func() error {
		user, err := poll.Rights()
		if err != nil {
			return err
		}
		return user.MayUse(events.OpRead, p.log())
	}
	if err := checkRights(); err != nil {
		return nil, err
	}

	// The rights may change during the wait.
	page, err := g.awaitPage(p, poll.MaxBytes)
	if err := cmp.Or(checkRights(), err); err != nil {
		return nil, err
	}
	if page.Code != "" {
		return nil, &bus.PollError{Code: page.Code, Text: page.Error, Reply: encode(page)}
	}

	if len(page.Entries) > 0 {
		e.Status = events.StatusFound
		e.Key = eventlog.Key(p.log(), page.Next.after())
	}
	return encode(page), nil
}

// awaitPage waits for an entry after p, and returns the page that follows p.
func (g *Gateway) awaitPage(p position, maxBytes int) (logPage, error) {
	r := logReader{gateway: g, log: p.log(), maxBytes: maxBytes}
	if p.Wait == 0 {
		return r.currentPage(p)
	}

	// The watch's number saves a read. But only the counter itself shows that there is nothing to read, or that something
	// is wrong.
	hint, err := g.tails.await(g, r.log, p.after(), time.Duration(p.Wait)*time.Millisecond)
	if err != nil {
		return logPage{}, err
	}
	if hint > p.after() {
		time.Sleep(releaseLag)
		if page, err := r.page(p, hint); err != nil || len(page.Entries) > 0 {
			return page, err
		}
	}
	return r.currentPage(p)
}
