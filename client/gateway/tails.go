package gateway

import (
	"context"
	"fmt"
	"strconv"
	"sync"
	"time"

	"dht/client"
	"dht/events"
)

const (
	maxTails = 256
	// tailLasts is how long a tail outlives its last reader.
	tailLasts = time.Minute
)

// tails lets a node's readers of a log share one watch of its counter. It is safe for concurrent use.
type tails struct {
	mu    sync.Mutex // also guards the fields of each tail, except ctx and end
	byLog map[string]*tail
}

// tail is the last number of a log, as a watch has reported it. It is only a hint.
type tail struct {
	ctx context.Context // done when the watch has stopped
	end context.CancelCauseFunc

	last    int64
	isKnown bool
	changed chan struct{} // closed at the next change
	readers int
	idle    *time.Timer // ends the watch, while there are no readers
}

// await returns the last number of a log once that differs from after, or after the given time. It returns early if the
// node stops.
func (ts *tails) await(g *Gateway, log []byte, after int64, wait time.Duration) (int64, error) {
	ts.mu.Lock()
	defer ts.mu.Unlock()
	t, err := ts.open(g, log)
	if err != nil {
		return 0, err
	}

	t.readers++
	t.idle.Stop()
	defer func() {
		t.readers--
		if t.readers == 0 {
			t.idle.Reset(tailLasts)
		}
	}()

	// A lower number may only lag behind what the reader has got from another node. But if it changes, and is still
	// lower, the log may have been taken back.
	ctx, cancel := context.WithTimeout(t.ctx, wait)
	defer cancel()
	for hasFallen := false; t.last <= after && !hasFallen && ctx.Err() == nil; {
		before, wasKnown, changed := t.last, t.isKnown, t.changed
		ts.mu.Unlock()
		select {
		case <-changed:
		case <-ctx.Done():
		}
		ts.mu.Lock()
		hasFallen = wasKnown && t.last < before
	}

	if g.ctx.Err() != nil {
		return t.last, nil
	}
	return t.last, context.Cause(t.ctx)
}

// open returns the tail of a log, and starts it if necessary. mu must be held.
func (ts *tails) open(g *Gateway, log []byte) (*tail, error) {
	if t := ts.byLog[string(log)]; t != nil && t.ctx.Err() == nil {
		return t, nil
	}
	if err := context.Cause(g.ctx); err != nil {
		return nil, err
	}
	if !ts.makeRoom() {
		return nil, fmt.Errorf("%w: readers are waiting for %d other logs at %s", events.ErrBusy, maxTails, g.options.Node)
	}

	t := &tail{changed: make(chan struct{})}
	t.ctx, t.end = context.WithCancelCause(g.ctx)
	t.idle = time.AfterFunc(tailLasts, func() { t.end(errIdleTail) })
	ts.byLog[string(log)] = t
	g.running.Go(func() { t.end(ts.watch(g, t, log)) })
	return t, nil
}

var errIdleTail = fmt.Errorf("%w: the log was idle: ask again", events.ErrBusy)

// makeRoom forgets the tails that have stopped, and if necessary one without readers. It reports whether another
// fits. mu must be held.
func (ts *tails) makeRoom() bool {
	for log, t := range ts.byLog {
		if t.ctx.Err() != nil {
			delete(ts.byLog, log)
		}
	}

	for log, t := range ts.byLog {
		if len(ts.byLog) >= maxTails && t.readers == 0 {
			t.end(errIdleTail)
			delete(ts.byLog, log)
		}
	}
	return len(ts.byLog) < maxTails
}

// close waits for a call of open that is in progress. Later ones start nothing, because the gateway's context is done.
func (ts *tails) close() {
	ts.mu.Lock()
	defer ts.mu.Unlock()
	for _, t := range ts.byLog {
		t.idle.Stop()
	}
}

// watch keeps t up to date, and returns why it has stopped.
func (ts *tails) watch(g *Gateway, t *tail, log []byte) error {
	c, _, err := g.connect()
	if err != nil {
		return err
	}
	const maxCounterBytes = 32
	changes, err := c.WatchWith(t.ctx, client.WatchOptions{Key: log, Values: maxCounterBytes, Current: true})
	if err != nil {
		return err
	}

	for change, err := range changes {
		if err != nil {
			return err
		}
		// Markers have no key. A value that has not arrived is followed by a newer one.
		if len(change.Key) == 0 || (change.Type == events.EventPut && change.Value == nil) {
			continue
		}

		ts.mu.Lock()
		t.last, _ = strconv.ParseInt(string(change.Value), 10, 53) // the read reports an invalid counter
		t.isKnown = true
		close(t.changed)
		t.changed = make(chan struct{})
		ts.mu.Unlock()
	}
	return errIdleTail
}
