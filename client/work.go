package client

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"dht/events"
	"dht/events/job"
	"dht/events/util/backoff"
	"dht/events/util/sleep"
)

// DefaultTries is the default of [WorkOptions.Tries].
const DefaultTries = 10

// The pause before a job's next try doubles from the first value up to the second.
const (
	firstJobBackoff = time.Second
	maxJobBackoff   = time.Hour
)

// ErrLeaseLost reports that a worker cannot finish its job, because the lease has run out or the key has changed.
var ErrLeaseLost = errors.New("the lease has run out, or another client has changed the job")

// WorkOptions configure [Client.Work].
type WorkOptions struct {
	// Lease is how soon the job of a worker that has died is due again. Zero selects [DefaultLease].
	Lease time.Duration
	// Tries is how often a job is tried before it is parked: its field "due" then becomes "failed", with the time. To
	// enqueue it again, store it with "due" and without "tries". Zero selects [DefaultTries].
	Tries int
	// OnError, if not nil, is called with each failure after which Work goes on. That of a job is a [*JobError].
	OnError func(error)
}

// JobError reports that a try of a job has failed.
type JobError struct {
	Job      Job
	IsParked bool // it has no tries left
	Err      error
}

func (e *JobError) Error() string {
	if e.IsParked {
		return fmt.Sprintf("job %q is parked as failed: %v", e.Job.Key, e.Err)
	}
	return fmt.Sprintf("job %q, try %d: %v", e.Job.Key, e.Job.Tries, e.Err)
}

func (e *JobError) Unwrap() error { return e.Err }

// Work takes the jobs of prefix one at a time, and calls handle for each. To work on several at once, call Work on
// several goroutines.
//
// The entries that handle returns are committed together with the delete of the job, so they are applied exactly once.
// Any other effect of handle happens at least once. An entry for the job's own key replaces the delete, which lets a
// job repeat. If handle or the commit fails, the job is due again after a second, and after twice as long each time.
//
// While handle runs, Work extends the lease. If that fails, it cancels the context of handle with [ErrLeaseLost].
//
// Work outlasts outages. When ctx is done, it lets the current job finish, and returns nil. It returns an error if it
// can never take a job, for example for lack of rights.
func (c *Client) Work(ctx context.Context, prefix []byte, o WorkOptions,
	handle func(context.Context, Job) ([]Entry, error)) error {
	if o.Tries < 0 {
		return fmt.Errorf("%w: the number of tries is negative", events.ErrBadRequest)
	}
	o.Lease = cmp.Or(o.Lease, DefaultLease)
	o.Tries = cmp.Or(o.Tries, DefaultTries)
	if o.OnError == nil {
		o.OnError = func(error) {}
	}

	for failures := 0; ; {
		j, err := c.Take(ctx, prefix, o.Lease)
		switch {
		case err == nil:
			failures = 0
			if err := c.try(context.WithoutCancel(ctx), j, o, handle); err != nil {
				o.OnError(err)
			}
		case ctx.Err() != nil:
			return nil
		case c.isOutage(err), errors.Is(err, events.ErrTooLarge): // one large job must not stop the queue
			o.OnError(fmt.Errorf("take a job: %w", err))
			_ = sleep.For(ctx, retryPause(failures)) // Take notices the end
			failures++
		default:
			return fmt.Errorf("take a job: %w", err)
		}
	}
}

// isOutage reports whether a worker should wait for err to pass. Unlike most callers, it outlasts a full disk.
func (c *Client) isOutage(err error) bool {
	return c.isTransient(err) || errors.Is(err, events.ErrReadOnly)
}

// retryPause returns the pause after a request has failed n times before.
func retryPause(n int) time.Duration { return backoff.Delay(50*time.Millisecond, time.Second, n) }

// try runs one try of j, and stores its outcome. An error is a [*JobError].
func (c *Client) try(ctx context.Context, j Job, o WorkOptions,
	handle func(context.Context, Job) ([]Entry, error)) error {
	l := newJobLease(c, j, o.Lease)

	// A job that kills its workers fails no try, so it is parked before it can kill another.
	err := errors.New(`it has no tries left: to enqueue it again, store it without "tries"`)
	if j.Tries <= int64(o.Tries) {
		var entries []Entry
		l.keepDuring(ctx, func(ctx context.Context) { entries, err = handle(ctx, j) })
		if err == nil {
			err = l.finish(ctx, entries)
		}
	}
	if err == nil {
		return nil
	}

	isLast := j.Tries >= int64(o.Tries)
	next := l.head.Park(l.value, l.now())
	if !isLast {
		pause := backoff.Delay(firstJobBackoff, maxJobBackoff, int(j.Tries-1))
		next = l.head.Rewrite(l.value, l.now()+pause.Milliseconds(), j.Tries)
	}

	// If this write fails, the job is due when its lease ends.
	failure := l.retry(ctx, func() error { return l.store(ctx, next) })
	if errors.Is(failure, ErrLeaseLost) && !errors.Is(err, ErrLeaseLost) {
		err = fmt.Errorf("%w: %w", ErrLeaseLost, err)
	}
	return &JobError{Job: j, IsParked: isLast && failure == nil, Err: err}
}

// jobLease is a worker's hold on a job. Each of its writes is conditional on the version of the one before. It is not
// safe for concurrent use.
type jobLease struct {
	client *Client
	key    []byte
	value  []byte // as it was taken
	head   job.Head
	length time.Duration

	takenAt time.Time
	ends    time.Time
	version events.Version
	pending []byte // a value whose write has an unknown outcome
}

func newJobLease(c *Client, j Job, length time.Duration) *jobLease {
	l := &jobLease{
		client:  c,
		key:     bytes.Clone(j.Key), // the handler may change its job
		value:   bytes.Clone(j.Value),
		length:  length,
		takenAt: time.Now(),
		version: j.Version,
	}
	l.head, _ = job.Parse(l.value) // the node has parsed it too
	l.ends = l.takenAt.Add(length)
	return l
}

// now returns the cluster's time in Unix milliseconds. It does not depend on this machine's wall clock.
func (l *jobLease) now() int64 { return l.head.Due + (time.Since(l.takenAt) - l.length).Milliseconds() }

// keepDuring extends the lease while work runs, and cancels the context of work when the lease is lost.
func (l *jobLease) keepDuring(ctx context.Context, work func(context.Context)) {
	working, stop := context.WithCancelCause(ctx)
	var extending sync.WaitGroup
	defer extending.Wait()
	defer stop(nil)

	extending.Go(func() {
		// A request may outlast the lease.
		expiry := time.AfterFunc(time.Until(l.ends), func() { stop(ErrLeaseLost) })
		defer expiry.Stop()

		for sleep.For(working, l.length/3) == nil {
			if l.retry(working, func() error { return l.extend(ctx) }) != nil {
				stop(ErrLeaseLost)
			}
			expiry.Reset(time.Until(l.ends))
		}
	})
	work(working)
}

func (l *jobLease) extend(ctx context.Context) error {
	ends := time.Now().Add(l.length)
	err := l.store(ctx, l.head.Rewrite(l.value, l.now()+l.length.Milliseconds(), l.head.Tries))
	if err == nil {
		l.ends = ends
	}
	return err
}

// minLeaseWrites is how often a write is attempted even if the lease has expired. The job may still be free, and the
// first attempt may have taken the whole lease.
const minLeaseWrites = 3

// retry repeats a write during an outage, until the lease ends.
func (l *jobLease) retry(ctx context.Context, write func() error) error {
	for failures := 0; ; failures++ {
		err := write()
		isOver := time.Now().After(l.ends) && failures+1 >= minLeaseWrites
		if !l.client.isOutage(err) || isOver || sleep.For(ctx, retryPause(failures)) != nil {
			return err
		}
	}
}

// store replaces the job's value.
func (l *jobLease) store(ctx context.Context, value []byte) error {
	if err := l.settle(ctx); err != nil {
		return err
	}
	return l.write(ctx, value)
}

// settle repeats the pending write, if there is one, so that version is that of the key.
func (l *jobLease) settle(ctx context.Context) error {
	if l.pending == nil {
		return nil
	}
	if err := l.write(ctx, l.pending); !errors.Is(err, ErrLeaseLost) {
		return err
	}

	// Either the first attempt was applied, or someone else has changed the job.
	current, err := l.client.Get(ctx, l.key)
	switch {
	case err != nil && !errors.Is(err, events.ErrNotFound):
		return err
	case !bytes.Equal(current.Value, l.pending):
		return ErrLeaseLost
	}
	l.version = current.Version
	l.pending = nil
	return nil
}

func (l *jobLease) write(ctx context.Context, value []byte) error {
	o := l.client.optionsOf([]Option{IfVersion(l.version)})
	result, err := l.client.do(ctx, events.OpPut, events.Request{Key: l.key, Value: value, Keep: true}, &o)
	switch {
	case err == nil:
		l.version = result.Version
		l.pending = nil
	case errors.Is(err, events.ErrUnknown):
		l.pending = value
	case errors.Is(err, events.ErrConditionFailed):
		return ErrLeaseLost
	}
	return err
}

// finish commits entries, and deletes the job unless one of them has its key.
func (l *jobLease) finish(ctx context.Context, entries []Entry) error {
	// The job comes first, so that a failed condition names it if the commit has been applied before.
	own := DeleteEntry(l.key)
	entries = slices.Clone(entries)
	if i := slices.IndexFunc(entries, func(e Entry) bool { return bytes.Equal(e.request.Key, l.key) }); i >= 0 {
		own = entries[i]
		entries = slices.Delete(entries, i, i+1)
	}
	entries = slices.Insert(entries, 0, own)

	mayBeApplied := false
	err := l.retry(ctx, func() error {
		if err := l.settle(ctx); err != nil {
			return err
		}
		err := l.commit(ctx, entries)
		mayBeApplied = mayBeApplied || errors.Is(err, events.ErrUnknown)
		return err
	})

	failed, ok := errors.AsType[*ConditionError](err)
	switch {
	case err == nil:
		return nil
	case !ok || !bytes.Equal(failed.Key, l.key):
		return fmt.Errorf("commit its result: %w", err)
	case mayBeApplied: // the earlier attempt has finished the job, or another worker has it now
		return nil
	}
	return ErrLeaseLost
}

// commit applies entries if the first, which is the job's, finds the worker's version.
func (l *jobLease) commit(ctx context.Context, entries []Entry) error {
	own := &entries[0].request
	own.If = events.IfVersion
	own.Before = l.version
	if len(entries) > 1 || own.Update != events.UpdateDelete {
		return l.client.Commit(ctx, entries...)
	}

	// A commit would wait three times as long for a node that has been cut off.
	_, err := l.client.Delete(ctx, l.key, IfVersion(l.version))
	if errors.Is(err, events.ErrConditionFailed) || errors.Is(err, events.ErrNotFound) {
		return &ConditionError{Key: l.key}
	}
	return err
}
