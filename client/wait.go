package client

import (
	"context"
	"slices"
	"sync"
	"time"

	"dht/events"
	"dht/events/link"
	"dht/events/util/times"
)

// wait decides when to give up a request that goes through the [Transport], and then cancels its context.
//
// An explicit timeout ([Options.Timeout]) is a fixed deadline. Without one, the wait is called patient: it gives up
// when the request has made no progress for one timeout. That timeout is [DefaultTimeout], or longer if the links to
// the awaited nodes are slow. A timer calls [wait.check], which applies these rules:
//
//   - The time in which a long message may still be in transit counts as progress.
//   - So does the time in which the connection to the server works off a backlog.
//   - While the last message is younger than half a timeout, slow disks of the awaited nodes extend the timeout.
//   - After that, nodes get longer only if they still send heartbeats or answer pings. Such nodes limit the time of a
//     request themselves, and then answer. They get at most twice the cluster's timeout, which is the timeout for the
//     slowest link or disk of any node. If they have not answered by then, the request or the answer was lost.
//
// The estimates of the links, from which all these times derive, are in Client.links.
type wait struct {
	client   *Client
	cancel   context.CancelFunc
	release  func() bool // unties cancel from [Client.Close]
	deadline time.Time   // a patient wait may give up earlier

	mu       sync.Mutex  // guards the fields below
	timer    *time.Timer // nil for an explicit timeout, and after stop
	progress time.Time   // the timeout counts from here
	// current is the message that was sent last. A request that is retried sends several.
	current exchange
	sent    time.Time // when current began
}

// exchange describes a message whose answer is awaited.
type exchange struct {
	nodes []string
	bytes int // of the request
}

// startWait returns a context that is done when a request should be given up, at deadline at the latest. If patient is
// set, the context also ends when the request makes no progress; see [wait]. The caller must stop the wait.
func (c *Client) startWait(ctx context.Context, deadline time.Time, patient bool) (context.Context, *wait) {
	w := &wait{client: c, deadline: deadline, progress: time.Now()}
	ctx, w.cancel = withDeadline(ctx, deadline)
	w.release = context.AfterFunc(c.ctx, w.cancel) // a shared transport stays open
	if patient {
		w.mu.Lock()
		defer w.mu.Unlock()
		w.timer = time.AfterFunc(DefaultTimeout/2, w.check)
	}
	return ctx, w
}

func (w *wait) stop() {
	w.cancel()
	w.release()
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.timer != nil {
		w.timer.Stop()
		w.timer = nil
	}
}

// maxAnnounced limits the size of the long replies that one call allows time for. A node announces such a reply with a
// short notice before it sends it.
const maxAnnounced = 2 * events.MaxValue

// ask is like [Transport.Ask], and tells the wait that e is now awaited. It also chooses when the transport resends m.
// ctx must derive from the context that [Client.startWait] has returned.
func (w *wait) ask(ctx context.Context, to string, m Message, e exchange, take func([]byte) bool) (int, error) {
	links := w.client.links

	// Count a long request, and any long replies that are announced, as in flight. That lengthens the timeouts.
	if e.bytes >= link.LongMessage {
		links.Server.AddInFlight(e.bytes)
		defer links.Server.AddInFlight(-e.bytes)
	}
	if !m.Op.Writes() {
		announced := 0
		m.onNotice = func(bytes int) {
			bytes = min(bytes, maxAnnounced-announced)
			announced += bytes
			links.AddInFlight(e.nodes, bytes)
		}
		defer func() { links.AddInFlight(e.nodes, -announced) }()
	}

	// Resend halfway to the deadline, but not before twice the hedge delay, which is the time within which the nodes
	// normally answer. A patient wait may give up long before its deadline, so it resends after half its timeout at the
	// latest. In both cases, add the time that the long messages in flight need.
	patient := w.expect(e)
	m.resendAfter = max(time.Until(w.deadline)/2, 2*links.HedgeDelay(e.nodes...))
	if patient {
		m.resendAfter = min(m.resendAfter, links.Timeout(DefaultTimeout, e.nodes...)/2)
	}
	m.resendAfter += link.TransferTime(links.Server.InFlight() + links.InFlight(e.nodes))
	return w.client.transport.Ask(ctx, to, m, take)
}

// askBriefly is like ask, for a node that is marked down. It waits only for the hedge delay, the time within which the
// node normally answers. If the message could not be sent in that time, as during a reconnect, the silence says nothing
// about the node, and askBriefly tries again.
func (w *wait) askBriefly(ctx context.Context, to string, m Message, e exchange, take func([]byte) bool) (int, error) {
	for {
		brief, cancel := context.WithTimeout(ctx, w.client.links.HedgeDelay(to))
		sent, err := w.ask(brief, to, m, e, take)
		expiredUnsent := sent == 0 && brief.Err() != nil
		cancel()

		if !expiredUnsent || ctx.Err() != nil {
			return sent, err
		}
	}
}

// expect records that e is awaited from now on, and reports whether the wait is patient and still running.
func (w *wait) expect(e exchange) (patient bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.current = e
	w.sent = time.Now()
	return w.timer != nil
}

// check gives the request up if it is overdue. Otherwise it probes the links, and schedules the next check.
func (w *wait) check() {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.timer == nil {
		return // the wait has been stopped
	}

	left := time.Until(w.renewDeadline(time.Now()))
	if left <= 0 {
		w.cancel()
		return
	}

	// Gather the evidence for the next check. A ping of the server shows whether the connection has a backlog, and a
	// ping of a node shows whether the node is alive. remeasure skips a node that was measured recently.
	if bus := busOf(w.client.transport); bus != nil {
		bus.Ping()
	}
	for _, node := range w.current.nodes {
		w.client.remeasure(node, DefaultTimeout/4)
	}
	w.timer.Reset(min(left, DefaultTimeout/2))
}

// renewDeadline records any progress up to now, and returns when the request is overdue unless there is more. That is
// one timeout after the last progress, with one of two extensions: for slow disks, or for nodes that show signs of
// life. w.mu must be held.
func (w *wait) renewDeadline(now time.Time) time.Time {
	c := w.client
	nodes := w.current.nodes
	// The time in which long messages may still be in transit counts as progress, and so does a backlog.
	transfer := link.TransferTime(c.links.InFlight(nodes))
	// Long uploads to the server may delay this request too. But they cannot delay heartbeats, which travel the other
	// way, so they do not count if a node seems down. A client without heartbeats cannot tell, and always counts them.
	if c.noHeartbeats || !slices.ContainsFunc(nodes, func(node string) bool { return !c.isUp(node) }) {
		transfer += link.TransferTime(c.links.Server.InFlight())
	}
	if now.Before(w.sent.Add(transfer)) {
		w.progress = now
	}
	w.progress = times.Later(w.progress, congestedAt(c.transport))

	timeout := c.links.Timeout(DefaultTimeout, nodes...)
	end := w.progress.Add(timeout)
	// Signs of life count only for a message that awaits particular nodes and has been unanswered for half a timeout.
	// Otherwise they would also prolong a request that live nodes keep rejecting, and that is retried each time. Such a
	// request gets one timeout, plus the time that slow disks need.
	if len(nodes) == 0 || now.Sub(w.sent) < timeout/2 {
		return end.Add(c.links.DiskTime(nodes...))
	}

	// The timeout starts over whenever all awaited nodes have shown a sign of life. lost is the limit of this
	// extension: by then, the request or its answer must have been lost. No disk time is added here, because a node
	// with a slow disk still shows signs of life, and the cluster's timeout allows for its disk.
	lost := w.progress.Add(2 * c.links.ClusterTimeout(DefaultTimeout))
	aliveUntil := c.links.Heard(nodes).Add(timeout)
	return times.Later(end, times.Earlier(aliveUntil, lost))
}

// congestedAt returns the last time at which the connection to the server was known to be working off a backlog.
func congestedAt(t Transport) time.Time {
	switch t := t.(type) {
	case *busTransport:
		return t.CongestedAt()
	case *tcpTransport:
		return t.CongestedAt()
	case sharedTransport:
		return congestedAt(t.Transport)
	}
	return time.Time{}
}

// timeoutFor returns the time limit for a request that nodes answer at once. An explicit timeout does not depend on the
// links.
func (c *Client) timeoutFor(nodes ...string) time.Duration {
	if !c.patient {
		return c.timeout
	}
	return c.links.Timeout(c.timeout, nodes...)
}

// clusterTimeout is like timeoutFor, for the slowest link or disk of any node.
func (c *Client) clusterTimeout() time.Duration {
	if !c.patient {
		return c.timeout
	}
	return c.links.ClusterTimeout(c.timeout)
}

// requestNode sends one message to a node, and waits for a reply that take accepts.
func (c *Client) requestNode(ctx context.Context, node string, op events.Op, take func(reply []byte) bool,
	reqs ...events.Request) error {
	if err := c.checkOpen(); err != nil {
		return err
	}

	caller := ctx
	deadline, _ := c.deadline(ctx)
	ctx, w := c.startWait(ctx, deadline, c.patient)
	defer w.stop()

	ask := w.ask
	if !c.isUp(node) {
		ask = w.askBriefly
	}

	answered := false
	text := events.AppendRequests(nil, reqs...)
	e := exchange{[]string{node}, len(text)}
	_, err := ask(ctx, node, idempotentMessage(op, text), e, func(reply []byte) bool {
		answered = take(reply)
		return answered
	})
	if err == nil && !answered {
		err = events.SubcodeNoAnswer.Errorf("%w: %s did not answer", events.ErrOwnerOffline, node)
	}
	return withContextErr(caller, err)
}
