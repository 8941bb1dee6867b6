package mesh

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"dht/events"
	"dht/events/link"
	"dht/events/util/sleep"
	"dht/nodes/peers"
	"dht/nodes/replica"
)

// A leaf is a node that only dials out, such as a phone. Its NATS server has a single connection, to a listening node
// that is called its hub. That connection can die silently, so a hubSupervisor checks it. Both dialing and heartbeats
// drain a battery. So the check happens only at the leaf's infrequent heartbeats, to which the other nodes reply.
//
// A request that is late causes a check between two heartbeats, and a wake replaces the connection; see wake.go.
//
// Replies are also missing while they wait behind a long message on a slow link. Reconnecting would lose that message.
// So the leaf first asks over TCP whether its heartbeat has arrived. It also allows for the time of its own uploads.

const (
	// leafReplyTimeout is how long a leaf on a fast link waits for replies. Its radio may have to wake up first.
	leafReplyTimeout = 3 * time.Second
	// verbHeard is the management request by which a leaf asks whether its heartbeat has arrived.
	// Its body is the leaf's name. It fails unless a heartbeat of that leaf has arrived on the bus within the last
	// [events.LeafInterval].
	verbHeard = "heard"
	// verbHeardWithin is like verbHeard, for a check between two heartbeats, in which the earlier one must not count.
	// Its body is the leaf's name, a space, and the period in milliseconds. Its result is notHeard or empty.
	verbHeardWithin = "heard-within"
	notHeard        = "no"
)

// Verbs registers the management requests that node serves for leaves.
func Verbs(node *replica.Node, handle func(verb string, handler func(body []byte) ([]byte, error))) {
	w := witness{node}
	handle(verbHeard, w.handleHeard)
	handle(verbHeardWithin, w.handleHeardWithin)
}

// witness tells a leaf whether its heartbeat has arrived.
type witness struct{ node *replica.Node }

// handleHeard executes verbHeard.
func (w witness) handleHeard(body []byte) ([]byte, error) {
	if leaf := string(body); !w.hasHeard(leaf, events.LeafInterval.Duration()) {
		return nil, fmt.Errorf("%w: %s has no recent heartbeat of %.64q", events.ErrUnreachable, w.node.Name, leaf)
	}
	return nil, nil
}

// handleHeardWithin executes verbHeardWithin.
func (w witness) handleHeardWithin(body []byte) ([]byte, error) {
	var leaf string
	var ms uint16
	if _, err := fmt.Sscan(string(body), &leaf, &ms); err != nil {
		return nil, fmt.Errorf("%w: %s needs a name and a number of milliseconds", events.ErrBadRequest, verbHeardWithin)
	}

	if !w.hasHeard(leaf, time.Duration(ms)*time.Millisecond) {
		return []byte(notHeard), nil
	}
	return nil, nil
}

// hasHeard reports whether a heartbeat of leaf has arrived on the bus within the given period.
func (w witness) hasHeard(leaf string, within time.Duration) bool {
	table := w.node.Members()
	return table.Knows(leaf) && !slices.Contains(table.WithoutHeartbeat(w.node.Clock.Now().Add(-within)), leaf)
}

// hubSupervisor supervises the connection of a leaf's NATS server to its hub.
type hubSupervisor struct {
	name   string
	node   *replica.Node
	log    *slog.Logger
	broker interface {
		Joined() []string
		SentToHub() int64
		Dial(on bool) error
		SetHubs(hubs []string) error
		Rejoin()
	}
	hubs      func() []string // returns the current addresses of all possible hubs
	dialed    []string        // the addresses that the server was last given
	peerNames func() []string
	probeTCP  func(peer string) bool // sends a heartbeat over TCP, if that is possible
	send      func(ctx context.Context, peer, verb string, body []byte) ([]byte, error)
	bus       busProber
	late      <-chan struct{} // signals that a request to another node is late

	rejoinedAt atomic.Pointer[time.Time] // set by rejoin, and cleared by the next check
	early      bool                      // the present check is between two heartbeats
	earlyAt    time.Time                 // when the last such check began

	// What one check leaves for the next.
	hub            string    // the last one that the leaf was connected to
	wasOffline     bool      // the leaf was disconnected at the last check
	cannotDial     bool      // the last attempt to turn dialing on has failed
	checkedAt      time.Time // the end of the last check
	silenceBegan   time.Time // the heartbeat since which the leaf has been connected without hearing a node
	bytesDelivered int64     // of those sent on this connection, the bytes that have certainly left
}

// run keeps a leaf connected to a hub. If no node replies to a heartbeat, the connection is dead, as after a phone
// has changed networks, and the leaf redials, unless the connection is busy with a long message. While no hub is
// reachable, it dials only briefly at each heartbeat.
func (s *hubSupervisor) run(ctx context.Context) {
	s.checkedAt = s.node.Clock.Now()
	s.silenceBegan = s.checkedAt
	for s.awaitCheck(ctx) {
		s.updateHubs()
		s.setDialing(true)

		// The node sends its heartbeat at about this time.
		beatAt := s.node.Clock.Now()
		bytesAtBeat := s.broker.SentToHub()
		if s.early {
			s.bus.SendHeartbeat()
			s.bus.Probe(s.hub) // only a regular heartbeat gets replies
		}
		confirmed := s.awaitReplies(ctx, s.hub, beatAt)
		if ctx.Err() != nil {
			return
		}
		s.check(beatAt, bytesAtBeat, confirmed)
	}
}

// awaitCheck waits for the next heartbeat, and returns false if ctx is done first. It returns early if a request is
// late while the bus is silent, as when the hub has fallen asleep, but only once in each heartbeat interval.
func (s *hubSupervisor) awaitCheck(ctx context.Context) bool {
	heartbeat := time.After(s.node.UntilHeartbeat())
	for {
		select {
		case <-ctx.Done():
			return false
		case <-heartbeat:
			s.early = false
			return true
		case <-s.late:
		}

		now := s.node.Clock.Now()
		isDue := now.Sub(s.earlyAt) >= s.node.BeatInterval.Duration()
		if isDue && s.hub != "" && !s.wasOffline && s.busSilentSince(now) {
			s.early = true
			s.earlyAt = now
			return true
		}
	}
}

// rejoin replaces the connection after a wake, without waiting for long messages. It may be called from any goroutine.
func (s *hubSupervisor) rejoin() error {
	s.rejoinedAt.Store(new(s.node.Clock.Now()))
	s.broker.Rejoin()
	return s.broker.Dial(true)
}

// check judges the connection by the replies to the heartbeat of beatAt, and reconnects if it is dead. bytesAtBeat had
// been sent before that heartbeat. confirmed is set if a node has confirmed over TCP that it has arrived.
func (s *hubSupervisor) check(beatAt time.Time, bytesAtBeat int64, confirmed bool) {
	joined := s.broker.Joined()
	connected := len(joined) > 0
	if connected {
		s.hub = NodeOf(joined[0])
	}

	// A silence can span several heartbeats. Any message since the last check ends it, even one before this heartbeat.
	if !connected || !s.busSilentSince(s.checkedAt) {
		s.silenceBegan = beatAt
	}
	s.checkedAt = s.node.Clock.Now()

	rejoinedAt := s.rejoinedAt.Swap(nil)
	if rejoinedAt != nil { // start over, as after a lost connection
		s.wasOffline = false
		s.bytesDelivered = 0
	}

	switch silence := s.checkedAt.Sub(s.silenceBegan); {
	case !connected:
		// Keep dialing for one interval after losing the hub, and with the current addresses. After that, pause until
		// the next heartbeat.
		s.setDialing(!s.wasOffline)
		s.updateHubs()
		s.bytesDelivered = 0
	case rejoinedAt != nil && rejoinedAt.After(beatAt):
		// The heartbeat was sent on the old connection, and says nothing about this one.
	case !s.busSilentSince(beatAt):
		// Nodes have replied to this heartbeat, so the bytes that were queued before it have left.
		s.bytesDelivered = bytesAtBeat
	case confirmed && silence < link.MaxWait:
		// Keep waiting: the replies are queued behind a long message to the leaf.
	case silence < s.uploadTime(s.broker.SentToHub()-s.bytesDelivered):
		// Keep waiting: the heartbeat may be queued behind a long message from the leaf.
	default:
		s.log.Warn("no node answers through the hub: reconnecting")
		s.broker.Rejoin()
		s.updateHubs() // the server dials again without waiting for the next heartbeat
		s.bytesDelivered = 0
	}
	s.wasOffline = !connected
}

// updateHubs gives the server the current addresses of the hubs. It does nothing while the server is connected, because
// the change would drop the connection. New addresses come first, because an attempt at a dead one takes most of the
// time for which the leaf dials.
func (s *hubSupervisor) updateHubs() {
	hubs := s.hubs()
	if slices.Equal(hubs, s.dialed) || len(s.broker.Joined()) > 0 {
		return
	}

	wasDialed := func(hub string) bool { return slices.Contains(s.dialed, hub) }
	added := slices.DeleteFunc(slices.Clone(hubs), wasDialed)
	kept := slices.DeleteFunc(slices.Clone(hubs), func(hub string) bool { return !wasDialed(hub) })
	if err := s.broker.SetHubs(append(added, kept...)); err != nil {
		s.log.Debug("cannot change the hubs", "err", err) // retried at the next heartbeat
		return
	}
	s.dialed = hubs
}

// awaitReplies waits for the replies to the heartbeat that was sent at beatAt. If there is none after half of the
// timeout, it checks over TCP, and reports whether a node has confirmed that the heartbeat has arrived. If so, the
// connection works, and the replies are queued behind a long message.
func (s *hubSupervisor) awaitReplies(ctx context.Context, hub string, beatAt time.Time) (confirmed bool) {
	// On a slow link, the timeout grows by this many round trips to the hub.
	const trips = 10
	// The check must be over before the next heartbeat.
	limit := s.node.BeatInterval.Duration() * 9 / 10
	timeout := min(leafReplyTimeout+trips*s.node.Members().Link(hub).Distance(), limit)

	replyWindow, stop := context.WithTimeout(ctx, timeout)
	defer stop()
	// The check over TCP may outlast the window for replies, up to the limit.
	checkCtx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()

	if sleep.For(checkCtx, timeout/2) == nil && s.busSilentSince(beatAt) && len(s.broker.Joined()) > 0 {
		confirmed = s.confirmOverTCP(checkCtx, beatAt)
	}
	<-replyWindow.Done()
	return confirmed
}

// confirmOverTCP sends heartbeats over TCP, and asks a few nodes whether the heartbeat on the bus has arrived. It
// returns the first answer. A long message on the bus slows TCP down too, so a request that gets no answer is repeated
// until ctx is done.
func (s *hubSupervisor) confirmOverTCP(ctx context.Context, beatAt time.Time) bool {
	const maxAsked = 3
	var asking sync.WaitGroup
	defer asking.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()

	answers := make(chan bool, maxAsked)
	asked := 0
	// Every peer gets a heartbeat, and the first few that are up get the question.
	for _, name := range s.peerNames() {
		if !s.probeTCP(name) || asked == maxAsked || !s.node.Members().Up(name, beatAt) {
			continue
		}

		asked++
		asking.Go(func() {
			for {
				confirmed, err := s.askHeard(ctx, name, beatAt)
				if !errors.As(err, new(*peers.NoAnswer)) || sleep.For(ctx, events.BeatEvery/2) != nil {
					answers <- confirmed
					return
				}
			}
		})
	}

	if asked == 0 {
		return s.early // see askHeard
	}
	return <-answers
}

// askHeard asks a node whether it has received the heartbeat of beatAt. A long download makes requests late too, so in
// an early check only a denial counts against the connection.
func (s *hubSupervisor) askHeard(ctx context.Context, name string, beatAt time.Time) (confirmed bool, _ error) {
	if !s.early {
		_, err := s.send(ctx, name, verbHeard, []byte(s.name))
		return err == nil, err
	}

	within := s.node.Clock.Now().Sub(beatAt) + events.BeatEvery // the question may travel longer than the heartbeat
	result, err := s.send(ctx, name, verbHeardWithin, fmt.Appendf(nil, "%s %d", s.name, within.Milliseconds()))
	return string(result) != notHeard, err
}

// uploadTime returns for how long the replies to heartbeats may be held up by the bytes that the leaf has sent on the
// bus, and by those in flight over TCP.
func (s *hubSupervisor) uploadTime(sentOnBus int64) time.Duration {
	// The cap keeps the count within an int on 32-bit machines.
	bytes := int(min(max(sentOnBus, 0), math.MaxInt32/2))
	for _, name := range s.peerNames() {
		bytes += s.node.Members().Link(name).InFlight()
	}

	if bytes < link.LongMessage {
		return 0
	}
	return s.node.BeatInterval.Duration() + link.TransferTime(bytes)
}

// busSilentSince is like [isBusSilent] from shortly before the given time.
func (s *hubSupervisor) busSilentSince(since time.Time) bool {
	return isBusSilent(s.node, since.Add(-events.BeatEvery))
}

// isBusSilent reports whether the map has other nodes, and none of them has been heard on the bus since the given time.
func isBusSilent(node *replica.Node, since time.Time) bool {
	silent := node.Members().Silent(events.PathNATS, since)
	others := slices.DeleteFunc(node.Map().Names(nil), func(name string) bool { return name == node.Name })
	return len(others) > 0 && len(silent) == len(others)
}

// setDialing sets whether the server dials the hubs while it is disconnected. After a failure, the next heartbeat tries
// again. It warns once for each period in which the leaf cannot dial.
func (s *hubSupervisor) setDialing(on bool) {
	err := s.broker.Dial(on)
	switch {
	case err == nil:
	case on && !s.cannotDial:
		s.log.Warn("cannot dial the hubs: if this node stays offline, restart it", "err", err)
	default:
		s.log.Debug("cannot change the dialing of hubs", "on", on, "err", err)
	}

	if on {
		s.cannotDial = err != nil
	}
}
