package queue

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"iter"
	"sync"
	"time"

	"dht/events"
	"dht/events/job"
	"dht/events/util/backoff"
	"dht/events/util/chans"
	"dht/events/util/sleep"
)

// Source reads the keys of the whole cluster.
type Source interface {
	// Watch yields the changes of the keys with prefix that are made after it returns. It continues after [ErrLost].
	Watch(ctx context.Context, prefix []byte) (iter.Seq2[Change, error], error)
	// Scan yields the keys with prefix. It continues after an error, which means that some may be missing.
	Scan(ctx context.Context, prefix []byte) iter.Seq2[Change, error]
}

// ErrLost reports that a watch may have missed changes.
var ErrLost = errors.New("changes may be lost")

// Change is the state of a key.
type Change struct {
	Key, Value []byte
	Version    events.Version
	IsDeleted  bool
	IsOmitted  bool // the value is not known
}

const (
	// offerLasts is how long a job that was offered is offered to nobody else. The watch normally reports its claim much
	// sooner.
	offerLasts = time.Second
	// minLoadWait is how long a question waits for the first scan of its queue, even if it would not wait for a job.
	minLoadWait = 2 * time.Second
)

// question asks a home for the next job.
type question struct {
	Prefix []byte        `json:"prefix"`
	Wait   time.Duration `json:"wait,omitempty"`

	Report     *report `json:"report,omitempty"`
	OnlyReport bool    `json:"only_report,omitempty"` // no job is wanted
}

// report corrects an offer whose job was not claimed.
type report struct {
	Key     []byte         `json:"key"`
	Offered events.Version `json:"offered"`
	Actual  rank           `json:"actual,omitzero"` // zero if the key is absent, or no job
}

// offer is the answer of a home.
type offer struct {
	Key  []byte `json:"key,omitempty"` // nil if no job is due
	Rank rank   `json:"rank,omitzero"`

	// Without a job:
	Later   int         `json:"later,omitempty"`
	Ignored int         `json:"ignored,omitempty"`
	Code    events.Code `json:"code,omitempty"` // if one may be due all the same
	Error   string      `json:"error,omitempty"`
}

// home offers the jobs of one prefix in order. It is safe for concurrent use.
type home struct {
	prefix []byte
	now    func() time.Time // the expiry clock
	ctx    context.Context  // done when the home has stopped
	end    context.CancelCauseFunc

	loaded     chan struct{} // closed after the first scan
	wakeAsker  chan struct{} // signaled when a job is due
	wakeLoader chan struct{} // signaled when a scan is needed
	alarm      *time.Timer   // signals wakeAsker

	mu      sync.Mutex
	index   *index
	hasLost bool  // changes since the latest scan began
	behind  error // why that scan may have missed jobs
	alarmAt int64

	counts    events.QueueInfo // see report.go
	countedAt time.Time
}

func newHome(ctx context.Context, prefix []byte, now func() time.Time) *home {
	h := &home{
		prefix:     prefix,
		now:        now,
		loaded:     make(chan struct{}),
		wakeAsker:  make(chan struct{}, 1),
		wakeLoader: make(chan struct{}, 1),
		index:      newIndex(),
		hasLost:    true,
		behind:     errListing,
	}
	h.ctx, h.end = context.WithCancelCause(ctx)
	h.alarm = time.AfterFunc(0, func() { h.update(func() { h.alarmAt = 0 }) })
	return h
}

var errListing = fmt.Errorf("%w: the jobs are still being listed: ask again", events.ErrBusy)

// run keeps the index up to date until the home ends.
func (h *home) run(source Source) {
	defer h.alarm.Stop()
	changes, err := source.Watch(h.ctx, h.prefix)
	if err != nil {
		h.end(err)
		return
	}

	var loading sync.WaitGroup
	defer loading.Wait()
	loading.Go(func() { h.load(source) })

	for c, err := range changes {
		switch {
		case errors.Is(err, ErrLost):
			h.update(func() { h.hasLost = true })
		case err != nil:
			h.end(err)
		default:
			h.apply(c, false)
		}
	}
	h.end(fmt.Errorf("%w: the watch of the jobs has stopped: ask again", events.ErrUnreachable))
}

// load scans the prefix whenever that is needed.
func (h *home) load(source Source) {
	markLoaded := sync.OnceFunc(func() { close(h.loaded) })
	for failures := 0; h.awaitScan(); {
		start := time.Now()
		var failure error
		for c, err := range source.Scan(h.ctx, h.prefix) {
			if err != nil {
				failure = cmp.Or(failure, err)
				continue
			}
			h.apply(c, true)
		}

		h.update(func() {
			h.index.endScan()
			h.behind = failure
			h.hasLost = h.hasLost || failure != nil
		})
		markLoaded()

		// A watch that keeps losing changes must not make the node scan all the time.
		pause := time.Since(start) / 2
		if failure == nil {
			failures = 0
		} else {
			pause = max(pause, backoff.Delay(250*time.Millisecond, 5*time.Second, failures), 10*time.Since(start))
			failures++
		}
		_ = sleep.For(h.ctx, min(pause, time.Minute)) // awaitScan notices the end
	}
}

// awaitScan waits until a scan is needed, and begins it. It reports false if the home has stopped.
func (h *home) awaitScan() bool {
	for h.ctx.Err() == nil {
		h.mu.Lock()
		isNeeded := h.needsScan()
		if isNeeded {
			h.hasLost = false
			h.index.beginScan()
		}
		h.mu.Unlock()
		if isNeeded {
			return true
		}

		select {
		case <-h.wakeLoader:
		case <-h.ctx.Done():
		}
	}
	return false
}

// needsScan requires mu.
func (h *home) needsScan() bool { return h.hasLost || h.index.needsScan() }

// apply records a key that a scan has found, or a change.
func (h *home) apply(c Change, isScanned bool) {
	head, isJob := job.Parse(c.Value)
	due := head.DueSince(c.Version, h.now())

	h.update(func() {
		switch {
		case c.IsDeleted:
			h.index.remove(c.Key)
		case isJob, c.IsOmitted: // the claim reads the value
			h.index.put(c.Key, rank{due, c.Version})
			if isScanned {
				h.index.scanned++
			}
		default:
			h.index.ignore(c.Key, c.Version, head.IsParked)
		}
	})
}

// update calls change with mu held, and then wakes the loader or an asker if there is work for it.
func (h *home) update(change func()) {
	h.mu.Lock()
	defer h.mu.Unlock()
	change()

	if h.needsScan() {
		chans.Signal(h.wakeLoader)
	}
	first := h.index.first()
	if first == nil {
		return
	}

	// Only one asker is woken, so idle workers cost nothing. It wakes the next when it has taken its job.
	now := h.now().UnixMilli()
	if first.Due <= now {
		chans.Signal(h.wakeAsker)
		return
	}
	// The expiry clock may jump, so the alarm rings at least once in a while.
	const maxAlarm = 5_000
	if at := min(first.Due, now+maxAlarm); h.alarmAt == 0 || at < h.alarmAt {
		h.alarmAt = at
		h.alarm.Reset(time.Duration(at-now) * time.Millisecond)
	}
}

// answer waits for a job, and offers it.
func (h *home) answer(q question) (offer, error) {
	if q.Report != nil {
		h.update(func() { h.correct(q.Report) })
	}
	if q.OnlyReport {
		return offer{}, nil
	}

	deadline := time.Now().Add(q.Wait)
	select {
	case <-h.loaded:
	default:
		await(h.ctx, h.loaded, max(q.Wait, minLoadWait))
	}

	for h.ctx.Err() == nil {
		var o offer
		h.update(func() { o = h.next() })
		if left := time.Until(deadline); o.Key == nil && left > 0 {
			await(h.ctx, h.wakeAsker, left)
			continue
		}
		return o, nil
	}
	return offer{}, context.Cause(h.ctx)
}

func await(ctx context.Context, signal <-chan struct{}, limit time.Duration) {
	timer := time.NewTimer(limit)
	defer timer.Stop()
	select {
	case <-signal:
	case <-timer.C:
	case <-ctx.Done():
	}
}

// next offers the job that has been due for longest, or says why there is none. mu must be held.
func (h *home) next() offer {
	now := h.now().UnixMilli()
	first := h.index.first()
	if first != nil && first.Due <= now {
		o := offer{Key: []byte(first.key), Rank: first.rank}
		h.index.postpone(first, now+offerLasts.Milliseconds())
		return o
	}

	o := offer{Later: len(h.index.order), Ignored: len(h.index.ignored)}
	err := h.behind
	if h.index.complete.Due <= now { // a job beyond the window is due
		err = cmp.Or(err, errListing)
	}
	if err != nil {
		o.Code = events.CodeOf(err)
		o.Error = err.Error()
	}
	return o
}

// correct applies a report, unless the watch has brought another change since the offer. mu must be held.
func (h *home) correct(r *report) {
	if e := h.index.byKey[string(r.Key)]; e == nil || e.Version != r.Offered {
		return
	}

	h.index.remove(r.Key)
	if r.Actual != (rank{}) {
		h.index.put(r.Key, r.Actual)
	}
}
