package bus

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/nats-io/nats.go"

	"dht/events"
	"dht/events/util/sleep"
	"dht/nodes/members"
)

// listener is a subscription to all channels. It reports the messages that it misses.
type listener struct {
	channels *Channels
	handle   func(channel, message []byte)
	lost     func(why string)
	tally    tally
}

// Listen calls handle with each message that others publish on any channel, until stop is called. It returns when the
// NATS servers of the nodes that are up have the subscription.
//
// It calls lost, from any goroutine, when messages may have been lost. Other nodes number their messages for that.
// Those of NATS clients, of nodes up to release 0.8.0 and of the largest size have no numbers, so their loss shows only
// if this connection breaks or falls behind.
func (c *Channels) Listen(handle func(channel, message []byte), lost func(why string)) (stop func(), err error) {
	conn, err := c.connection()
	if err != nil {
		return nil, err
	}

	l := &listener{channels: c, handle: handle, lost: lost}
	sub, err := conn.Subscribe(c.subjects.Channels(), l.receive)
	if err != nil {
		return nil, unreachable(err)
	}
	if err := conn.FlushTimeout(c.timeout()); err != nil {
		_ = sub.Unsubscribe()
		return nil, unreachable(err)
	}
	c.listeners.Store(l, nil)

	ctx, cancel := context.WithCancel(context.Background())
	var running sync.WaitGroup
	if c.Node != nil {
		// Heartbeats cover the nodes that do not respond, and the processes that have ended.
		l.tally.start(slices.Concat(c.announced(), c.awaitNodes(conn)))
		running.Go(func() { l.compareHeartbeats(ctx) })
	}
	return func() {
		c.listeners.Delete(l)
		_ = sub.Unsubscribe() // fails only if the subscription has already ended
		cancel()
		running.Wait()
	}, nil
}

// reportLoss tells all listeners that the connection may have lost messages.
func (c *Channels) reportLoss(why string) {
	for l := range c.listeners.Range {
		l.(*listener).lost(why)
	}
}

func (l *listener) receive(m *nats.Msg) {
	number, isNumbered := parseNumber(m.Header.Get(numberHeader))
	lost := isNumbered && l.tally.receive(number)

	l.handle(l.channels.subjects.ChannelOf(m.Subject), m.Data)
	if lost {
		l.lost(lostOnTheWay)
	}
}

// announced returns what each node has last announced to have published.
func (c *Channels) announced() (list []members.Published) {
	for _, name := range c.Node.Members().View().Names() {
		list = append(list, c.Node.Members().Published(name))
	}
	return list
}

// compareHeartbeats reports the messages that the other nodes have announced and that do not arrive, until ctx is done.
func (l *listener) compareHeartbeats(ctx context.Context) {
	node := l.channels.Node
	for sleep.For(ctx, node.UntilHeartbeat()) == nil {
		for _, announced := range l.channels.announced() {
			if l.tally.compare(announced, node.Clock.Now(), l.channels.timeout()) {
				l.lost(lostOnTheWay)
			}
		}
	}
}

const lostOnTheWay = "published messages were lost on the way from another node"

// numberHeader is the header that numbers a node's messages. Its value is the ID of the process, a space, and the
// number.
const numberHeader = "Dht-Number"

// maxHeaderBytes is more than the encoded header takes.
const maxHeaderBytes = 128

func formatNumber(p members.Published) string { return fmt.Sprint(p.Run, " ", p.Count) }

func parseNumber(text string) (p members.Published, ok bool) {
	run, count, ok := strings.Cut(text, " ")
	if !ok {
		return p, false
	}

	var runErr, countErr error
	p.Run, runErr = events.ParseVersion([]byte(run))
	p.Count, countErr = strconv.ParseUint(count, 10, 64)
	return p, runErr == nil && countErr == nil
}

// confirmSubscriptionTimeout limits the wait for a node that counts as up, but does not respond. A distant node gets
// longer.
const confirmSubscriptionTimeout = time.Second

// awaitNodes makes a round trip to each node that is up, and returns what the nodes report to have published until
// then.
//
// A NATS server forwards a subscription before it reads the connection's next message, and over the same route or leaf
// link. A node's response therefore proves that its server, and each one on the way, has all earlier subscriptions of
// the connection.
func (c *Channels) awaitNodes(conn *nats.Conn) []members.Published {
	table := c.Node.Members()
	names := table.View().Names()
	query := c.Node.NewInfoQuery().Message()

	published := make([]members.Published, len(names))
	var requests sync.WaitGroup
	for i, name := range names {
		if name == c.Node.Name || !c.isUp(name) {
			continue
		}
		requests.Go(func() {
			timeout := table.Link(name).Timeout(confirmSubscriptionTimeout)
			reply, err := conn.Request(c.subjects.Node(name, events.OpInfo), query, timeout)
			if err != nil { // an unreachable node must not prevent subscriptions
				return
			}
			if info, err := events.DecodeInfo(reply.Data); err == nil {
				published[i] = members.Published{Run: info.ID, Count: info.Published}
			}
		})
	}
	requests.Wait()
	return published
}
