package lockcmd

import (
	"bytes"
	"context"
	cryptorand "crypto/rand"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"time"

	"dht/client"
	"dht/client/cli/term"
	"dht/events"
	"dht/events/uptime"
)

const (
	// A waiter polls the key at an interval that doubles from minPoll to maxPoll.
	minPoll = 20 * time.Millisecond
	maxPoll = 500 * time.Millisecond
	// maxAttempts limits the requests that settle an unknown outcome when there is no time to wait.
	maxAttempts = 3
	// maxShownHolder limits how much of the key's value a message quotes.
	maxShownHolder = 100
)

// lease is one process's claim to a key. It is not safe for concurrent use, but its clock and TTL never change.
type lease struct {
	client *client.Client
	key    []byte
	value  []byte // unique, so that a read shows whether a write with an unknown outcome was applied
	ttl    time.Duration
	clock  uptime.Clock

	version events.Version // of the key when it last had our value; zero if it did not exist
	sent    time.Duration  // when the last acknowledged write was sent; the key lasts for at least ttl from then
	written bool           // the key may have our value
}

func newLease(c *client.Client, key []byte, ttl time.Duration) *lease {
	host, _ := os.Hostname()
	value := fmt.Appendf(nil, "process %d on %s (%s)", os.Getpid(), host, cryptorand.Text())
	return &lease{client: c, key: key, value: value, ttl: ttl, clock: uptime.New()}
}

// conflictError reports that the key does not have the expected value.
type conflictError string

func (e conflictError) Error() string { return string(e) }
func (conflictError) Unwrap() error   { return events.ErrRefused }

// errChanged means that a conditional write failed. The cause may be an earlier write of ours.
const errChanged = conflictError("the lock has just changed hands")

func isConflict(err error) bool { return errors.As(err, new(conflictError)) }

// isTransient reports whether a request that failed with err may succeed later.
func isTransient(err error) bool {
	switch events.CodeOf(err) {
	case events.ErrUnknown, events.ErrOwnerOffline, events.ErrUnreachable, events.ErrBusy, events.ErrStaleMap,
		events.ErrLate, events.ErrStopped:
		return true
	}
	return errors.Is(err, context.DeadlineExceeded)
}

// quorum overrides --level, because a lock needs current reads and must survive the loss of a node.
func quorum() client.Option { return client.Level(events.LevelQuorum) }

// read updates l.version from the cluster. It returns a conflictError if another process holds the lock.
func (l *lease) read(ctx context.Context) error {
	r, err := l.client.Get(ctx, l.key, quorum())
	switch {
	case errors.Is(err, events.ErrNotFound):
		l.version = events.Version{}
	case err != nil:
		return err
	case bytes.Equal(r.Value, l.value):
		l.version = r.Version
	case r.Expires == 0:
		return conflictError(term.Legible(l.key) + " has a value that never expires")
	default:
		return conflictError(fmt.Sprintf("%s is held by %s", term.Legible(l.key),
			term.Legible(r.Value[:min(len(r.Value), maxShownHolder)])))
	}
	return nil
}

// write stores our value with a new TTL, on condition that the key is still at l.version.
func (l *lease) write(ctx context.Context) error {
	condition := client.IfVersion(l.version)
	if l.version.IsZero() {
		condition = client.IfAbsent()
	}
	sent := l.clock.Elapsed()
	r, err := l.client.Put(ctx, l.key, l.value, condition, client.TTL(l.ttl), quorum())
	l.written = l.written || err == nil || isTransient(err) || ctx.Err() != nil
	switch {
	case err == nil:
		l.version, l.sent = r.Version, sent
	case r.Status == events.StatusUnchanged:
		return errChanged
	}
	return err
}

// acquire takes the lock, trying for up to wait. It calls waiting with the reason whenever it starts to wait for
// a holder or for the cluster.
func (l *lease) acquire(ctx context.Context, wait time.Duration, waiting func(reason error)) error {
	start, poll := l.clock.Elapsed(), minPoll
	var reported error
	for attempt := 1; ; attempt++ {
		err := l.read(ctx)
		unsettled := false
		if err == nil {
			err = l.write(ctx)
			unsettled = errors.Is(err, events.ErrUnknown) || errors.Is(err, errChanged)
		}
		if err == nil && l.clock.Elapsed()-l.sent > l.ttl/2 { // too little is left to start the command
			err, unsettled = fmt.Errorf("%w within half of the TTL: use a longer --ttl", events.ErrUnreachable), true
		}
		left := wait - (l.clock.Elapsed() - start)
		switch {
		case err == nil, !isConflict(err) && !isTransient(err):
			return err
		case unsettled && attempt < maxAttempts:
			continue
		case left <= 0:
			return err
		case reported == nil || isConflict(reported) != isConflict(err):
			reported = err
			waiting(err)
		}
		if !sleep(ctx, min(left, poll/2+rand.N(poll/2))) {
			return events.ErrInterrupted
		}
		poll = min(2*poll, maxPoll)
	}
}

// renew extends the lock. It returns a conflictError if the lock is lost.
func (l *lease) renew(ctx context.Context) error {
	for {
		if err := l.write(ctx); !errors.Is(err, errChanged) {
			return err
		}
		if err := l.read(ctx); err != nil {
			return err
		}
		if l.version.IsZero() { // creating it again would hide that another process may have held it meanwhile
			return conflictError(term.Legible(l.key) + " was deleted or has expired")
		}
	}
}

// renewal is the outcome of an attempt to renew the lock.
type renewal struct {
	sent time.Duration
	err  error
}

// keepAlive renews the lock and reports each attempt, until ctx is done or the lock is lost.
func (l *lease) keepAlive(ctx context.Context, report chan<- renewal) {
	interval := l.ttl / 5
	for next := l.sent + interval; ; {
		for l.clock.Elapsed() < next {
			if !sleep(ctx, until(l.clock, next)) {
				return
			}
		}
		attempt, cancel := context.WithTimeout(ctx, l.ttl/4) // leave time for another attempt
		err := l.renew(attempt)
		cancel()
		select {
		case report <- renewal{l.sent, err}:
		case <-ctx.Done():
			return
		}
		switch {
		case err == nil:
			next = l.sent + interval
		case isConflict(err):
			return
		default:
			next = l.clock.Elapsed() + min(interval/4, maxPoll)
		}
	}
}

// release deletes the key if it has our value.
func (l *lease) release(ctx context.Context) (err error) {
	if !l.written {
		return nil
	}
	for range maxAttempts {
		if !l.version.IsZero() {
			if _, err = l.client.Delete(ctx, l.key, client.IfVersion(l.version), quorum()); err == nil {
				return nil
			}
		}
		// A write with an unknown outcome may have changed the version.
		switch readErr := l.read(ctx); {
		case isConflict(readErr), readErr == nil && l.version.IsZero():
			return nil
		case readErr != nil:
			return readErr
		}
	}
	return err
}

// sleep pauses for d, and reports whether ctx is still active.
func sleep(ctx context.Context, d time.Duration) bool {
	select {
	case <-time.After(d):
	case <-ctx.Done():
	}
	return ctx.Err() == nil
}

// maxTimer limits every timer, because Go's timers stop while the machine sleeps.
const maxTimer = 100 * time.Millisecond

// until returns how long to wait before checking again whether clock has reached t.
func until(clock uptime.Clock, t time.Duration) time.Duration {
	return min(t-clock.Elapsed(), maxTimer)
}
