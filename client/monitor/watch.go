package monitor

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/nats-io/nats.go"

	"dht/client"
	"dht/events"
)

const (
	// A node publishes its answers, the events in which it reports how it has handled each request, only for
	// [events.WatchFor] after a monitor has requested them. That period is the monitor's lease. Two renewals fit into
	// it, so one may be lost.
	renewLeaseEvery = events.WatchFor * 2 / 5
	// tickInterval is how often the [Correlator] checks the deadlines of the requests whose answers it awaits.
	tickInterval = 25 * time.Millisecond
	// pauseThreshold is the gap between ticks above which the process is reported as paused.
	pauseThreshold = 2 * time.Second
	// maxQueuedLines is how many lines may wait to be shown.
	maxQueuedLines = 16_384
	// maxMessages and maxBytes limit the unread messages of each subscription.
	maxMessages = 65_536
	maxBytes    = 64 << 20
)

// Watch calls show with each line that matches f, one at a time, until ctx is done or show returns an error, which
// Watch then returns. Meanwhile each node publishes up to rate answers per second, with bursts of the same size. A
// rate of 0 selects the nodes' default.
//
// A slow show never blocks a node: lines are dropped, and a separate line reports how many. Watch returns
// [events.ErrUnreachable] if conn is closed. It does not close conn itself.
func Watch(ctx context.Context, conn *nats.Conn, f Filter, rate int, show func(Line) error) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()

	w := &watcher{conn: conn, filter: f, leaseRequest: events.AppendRequests(nil, events.Request{Limit: rate}),
		messages: make(chan *nats.Msg), infos: make(chan *nats.Msg, 64), lines: make(chan Line, maxQueuedLines)}
	w.correlator = NewCorrelator(f, w.queue)
	if err := w.subscribe(ctx); err != nil {
		w.unsubscribe()
		return err
	}

	// Read the bus in another goroutine, so that a slow show cannot hold it up.
	var showErr, runErr error
	go func() {
		defer close(w.lines)
		defer w.unsubscribe()
		runErr = w.run(ctx)
		w.finish()
	}()

	// Drain the queue even after show has failed, because finish may be blocked on it. Closing the queue is the
	// last thing that the goroutine does.
	for line := range w.lines {
		if showErr == nil {
			showErr = show(line)
		}
		if showErr != nil {
			cancel()
		}
	}

	return errors.Join(showErr, runErr)
}

// watcher feeds messages to a [Correlator] and queues the resulting lines. Apart from its channels, only one
// goroutine uses it at a time.
type watcher struct {
	conn         *nats.Conn
	filter       Filter
	correlator   *Correlator
	leaseRequest []byte // the request that makes nodes publish their answers
	subs         []*nats.Subscription
	infoSub      *nats.Subscription // nil until subscribed
	status       chan nats.Status
	inbox        string // the reply subject of the lease
	messages     chan *nats.Msg
	infos        chan *nats.Msg // the confirmations of the lease
	lines        chan Line
	dropped      int   // messages dropped by the subscriptions, at the last count
	lost         int64 // losses not reported yet
}

// subscribe subscribes to the filter's subjects, and requests the first lease. It fails if the user lacks the rights.
func (w *watcher) subscribe(ctx context.Context) error {
	w.inbox = events.NewInbox(w.conn.Opts.InboxPrefix)
	w.status = w.conn.StatusChanged(nats.RECONNECTING, nats.CONNECTED, nats.CLOSED)
	for _, subject := range w.filter.Subjects() {
		if err := w.forward(ctx, subject); err != nil {
			return err
		}
	}

	// The nodes confirm a lease by sending their info to the inbox.
	var err error
	w.infoSub, err = w.conn.ChanSubscribe(w.inbox, w.infos)
	if err != nil {
		return fmt.Errorf("watch %s: %w", w.filter, err)
	}
	w.renewLease()

	// Wait for the server to accept the subscriptions. The monitor cannot work without the subjects of the lease and
	// those of the events.
	required := []string{w.inbox, w.filter.subjects.Broadcast(events.OpWatch)}
	for _, t := range events.EventTypes() {
		required = append(required, w.filter.subjects.Event("*", t))
	}
	err = client.Subscribed(ctx, w.conn, append(w.filter.Subjects(), required...)...)
	if errors.Is(err, events.ErrRefused) && w.filter.showsRequests() {
		// In a cluster with users, only nodes may subscribe to requests. The monitor can do without them, because each
		// answer says by which route its request has come.
		w.correlator.RequestsRefused()
		w.queue(Line{
			Time:   time.Now(),
			Detail: "a request appears once it is answered, because only nodes may subscribe to requests",
			Caveat: true,
		})
		err = client.Subscribed(ctx, w.conn, required...)
	}
	if errors.Is(err, events.ErrRefused) { // after other errors, a server may still become reachable
		return fmt.Errorf("watch %s: %w", w.filter, err)
	}
	return nil
}

// forward passes the messages of one subject to w.messages. As on the bus, there is no order across subjects.
func (w *watcher) forward(ctx context.Context, subject string) error {
	sub, err := w.conn.Subscribe(subject, func(m *nats.Msg) {
		select {
		case w.messages <- m:
		case <-ctx.Done():
		}
	})
	if err == nil {
		w.subs = append(w.subs, sub)
		err = sub.SetPendingLimits(maxMessages, maxBytes)
	}
	if err != nil {
		return fmt.Errorf("watch %s: %w", subject, err)
	}
	return nil
}

func (w *watcher) unsubscribe() {
	for _, sub := range append(w.subs, w.infoSub) {
		_ = sub.Unsubscribe() // fails if the connection is closed, which also ends the subscription
	}
	w.conn.RemoveStatusListener(w.status)
}

// run handles messages and timers until ctx is done or the connection is closed.
func (w *watcher) run(ctx context.Context) error {
	renew := time.NewTicker(renewLeaseEvery)
	tick := time.NewTicker(tickInterval)
	defer renew.Stop()
	defer tick.Stop()

	last := time.Now()
	for {
		select {
		case <-ctx.Done():
			return nil
		case m := <-w.messages:
			w.handleMessage(m)
		case m := <-w.infos:
			if info, err := events.DecodeInfo(m.Data); err == nil {
				w.correlator.Leased(info, time.Now())
			}
		case s := <-w.status:
			if s == nats.CLOSED {
				return fmt.Errorf("%w: the connection to the bus was closed", events.ErrUnreachable)
			}
			w.reportStatus(s)
		case <-renew.C:
			w.renewLease()
		case <-tick.C:
			now := time.Now()
			if asleep := now.Sub(last); asleep > pauseThreshold {
				w.reportPause(now, asleep)
			}
			last = now
			w.correlator.Tick(now)
			w.countDropped()
			w.showLoss()
		}
	}
}

// renewLease requests or renews the lease. A failure during a reconnect is ignored, since a renewal follows soon.
func (w *watcher) renewLease() {
	if w.filter.needsAnswers() {
		_ = w.conn.PublishRequest(w.filter.subjects.Broadcast(events.OpWatch), w.inbox, w.leaseRequest)
	}
}

func (w *watcher) handleMessage(m *nats.Msg) {
	if w.filter.isOfServices {
		w.queue(w.filter.messageLine(m, time.Now()))
		return
	}

	for _, s := range NewReader(w.filter.subjects).Read(m.Subject, m.Reply, m.Data, time.Now()) {
		w.correlator.Add(s)
		// A node that has just started has no lease yet.
		if s.Event.Type == events.EventUp {
			w.renewLease()
		}
	}
}

// reportStatus reports a disconnect or a reconnect.
func (w *watcher) reportStatus(s nats.Status) {
	if s == nats.RECONNECTING {
		w.correlator.Missed()
		w.queue(Line{Time: time.Now(), Detail: "disconnected: events are being missed"})
		return
	}
	w.queue(Line{Time: time.Now(), Detail: "reconnected to " + client.Addresses(w.conn.ConnectedUrl())})
	w.renewLease()
}

// reportPause reports that this process was paused. NATS may have dropped messages meanwhile.
func (w *watcher) reportPause(now time.Time, asleep time.Duration) {
	w.correlator.Missed()
	w.queue(Line{Time: now,
		Detail: fmt.Sprintf("paused for %v: some events may have been missed", asleep.Round(time.Second))})
	w.renewLease()
}

// queue queues a line for display, or counts it as lost if the queue is full.
func (w *watcher) queue(l Line) {
	select {
	case w.lines <- l:
	default:
		// The line may itself be a report of several losses.
		w.lost += max(1, l.Lost)
	}
}

// showLoss reports the losses since the last report, unless the queue is full.
func (w *watcher) showLoss() {
	if w.lost == 0 {
		return
	}
	select {
	case w.lines <- w.loss():
		w.lost = 0
	default:
	}
}

// countDropped adds the messages that the subscriptions have newly dropped to w.lost.
func (w *watcher) countDropped() {
	total := 0
	for _, sub := range w.subs {
		if n, err := sub.Dropped(); err == nil {
			total += n
		}
	}
	w.lost += int64(max(0, total-w.dropped))
	w.dropped = max(total, w.dropped)
}

func (w *watcher) loss() Line {
	return Line{Time: time.Now(), Lost: w.lost, Detail: "this monitor is too slow"}
}

// finish queues the lines that the correlator still holds, and blocks until the last report of losses is queued.
func (w *watcher) finish() {
	w.correlator.Close(time.Now())
	w.countDropped()
	if w.lost > 0 {
		w.lines <- w.loss()
	}
}
