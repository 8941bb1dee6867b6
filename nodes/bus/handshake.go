package bus

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"strconv"
	"strings"
	"time"

	"github.com/nats-io/nats.go"

	"dht/events"
	"dht/nodes/members"
)

const (
	confirmTimeout       = time.Second            // for a node to confirm a reported conflict
	answerTimeout        = 5 * time.Second        // for the answers to a broadcast query
	minBroadcastInterval = time.Second            // between broadcasts that events trigger
	minQueryInterval     = 100 * time.Millisecond // between queries to the same node
	maxPending           = 16                     // open queries to single nodes
	// newcomerPeriod is how long after its start a node yields to a conflicting process. After that it stays.
	newcomerPeriod = 10 * time.Second
)

// handshake continually queries the other nodes on the bus for their info. It detects a duplicate name or a
// conflicting map, and learns which nodes no longer hold keys under an earlier map. The results are kept in
// [members.Table].
//
// Any client can publish to an inbox. An answer therefore counts only while its query is open, and a conflict only if
// the node concerned confirms it in reply to a query addressed to it.
type handshake struct {
	server        *Server
	members       *members.Table
	inbox         string // unguessable prefix of the reply subjects, ending in a dot
	sub           *nats.Subscription
	answers       chan *nats.Msg
	queries       uint64 // number of queries sent
	lastBroadcast time.Time
	open          map[string]query // by reply subject
	claimTimer    *time.Timer      // fires when a claim is due for acceptClaims
}

// query is a request for info that may still be answered.
type query struct {
	to             string // the addressed node; empty for a broadcast
	sent, deadline time.Time
}

// querySender identifies the node that sent a query. Two processes with the same name use it to verify each other, and
// a leaf, which receives no heartbeats, learns of a newer map from it.
type querySender struct {
	From string         `json:"x-from"`
	Run  events.Version `json:"x-run"`
	Map  events.MapID   `json:"x-map"`
}

func (s *Server) newHandshake() (*handshake, error) {
	h := &handshake{server: s, members: s.node.Members(), answers: make(chan *nats.Msg, 256),
		open: map[string]query{}}
	h.claimTimer = time.NewTimer(members.ClaimFor)
	h.inbox = events.NewInbox(s.conn.Opts.InboxPrefix) + "."
	var err error
	if h.sub, err = s.conn.ChanSubscribe(h.inbox+"*", h.answers); err != nil {
		return nil, fmt.Errorf("subscribe to an inbox: %w", err)
	}
	return h, nil
}

func (h *handshake) close() {
	h.claimTimer.Stop()
	_ = h.sub.Unsubscribe()
}

// queryAll broadcasts a query.
func (h *handshake) queryAll() {
	h.lastBroadcast = time.Now()
	h.send(h.server.Subjects.Broadcast(events.OpInfo), query{"", h.lastBroadcast, h.lastBroadcast.Add(answerTimeout)})
}

// queryNode queries one node, unless it has just been queried or too many queries are open.
func (h *handshake) queryNode(name string, timeout time.Duration) {
	now, pending := time.Now(), 0
	for _, q := range h.open {
		if q.to == name && now.Sub(q.sent) < minQueryInterval {
			return
		}
		if q.to != "" && now.Before(q.deadline) {
			pending++
		}
	}
	if pending < maxPending {
		h.send(h.server.Subjects.Node(name, events.OpInfo), query{name, now, now.Add(timeout)})
	}
}

func (h *handshake) send(subject string, q query) {
	h.expire(q.sent)
	h.queries++
	inbox := h.inbox + strconv.FormatUint(h.queries, 36)
	h.open[inbox] = q
	s := h.server
	text, _ := json.Marshal(querySender{From: s.node.Name, Run: s.runID, Map: s.node.Map().ID()}) // cannot fail
	s.logError("discover other nodes", s.conn.PublishRequest(subject, inbox, text))
}

// expire closes the queries whose deadline has passed.
func (h *handshake) expire(now time.Time) {
	for inbox, q := range h.open {
		if now.After(q.deadline) {
			delete(h.open, inbox)
		}
	}
}

// awaitsConfirmation reports whether a query to a single node is still open.
func (h *handshake) awaitsConfirmation(now time.Time) bool {
	for _, q := range h.open {
		if q.to != "" && now.Before(q.deadline) {
			return true
		}
	}
	return false
}

// checkAnswer passes an answer to the node. A conflict in an answer to a broadcast only triggers a query to the node
// concerned, and is returned when that node confirms it. Invalid and unsolicited answers are ignored.
func (h *handshake) checkAnswer(msg *nats.Msg) (info events.Info, conflict error) {
	q, asked := h.open[msg.Subject]
	if !asked || time.Now().After(q.deadline) || len(msg.Data) == 0 { // empty: no responders
		return events.Info{}, nil
	}
	info, err := events.DecodeInfo(msg.Data)
	if err != nil {
		h.server.logError("read info", err)
		return events.Info{}, nil
	}
	conflict = h.members.Conflict(info)
	switch {
	case conflict == nil:
		if q.to == info.Node {
			h.scheduleClaims(h.members.Deny(msg.Subject, time.Now())) // a conflicting answer to this query is forged
			h.members.Locate(info)
		}
		h.members.RoundTrip(info.Node, time.Since(q.sent))
		return info, h.server.node.HandlePeerInfo(info, events.PathNATS)
	case q.to == info.Node:
		h.scheduleClaims(h.members.Claim(msg.Subject, info, time.Now()))
		return info, conflict
	case q.to == "" && isName(info.Node):
		h.queryNode(info.Node, confirmTimeout)
	}
	return events.Info{}, nil
}

// scheduleClaims starts the claim timer if claims are waiting.
func (h *handshake) scheduleClaims(waiting bool) {
	if waiting {
		h.claimTimer.Reset(members.ClaimFor)
	}
}

// acceptClaims acts on the claims that were not denied in time.
func (h *handshake) acceptClaims() {
	infos, waiting := h.members.Undenied(time.Now())
	h.scheduleClaims(waiting)
	for _, info := range infos {
		h.server.node.AdoptNewerMap(info)
	}
}

// isName reports whether name can be part of a subject.
func isName(name string) bool {
	const letters = "abcdefghijklmnopqrstuvwxyz0123456789-"
	return len(name) <= 63 && strings.Trim(name, letters) == ""
}

// run sends heartbeats, and polls the other nodes at growing intervals, until ctx is done.
func (h *handshake) run(ctx context.Context) {
	s, tries := h.server, 1
	defer h.close()
	defer s.publishHeartbeat(true)
	heartbeat := time.NewTimer(s.node.UntilHeartbeat())
	defer heartbeat.Stop()
	connected := s.conn.StatusChanged(nats.CONNECTED)
	defer s.conn.RemoveStatusListener(connected)
	// Send the first query directly, because events can postpone the timer and a starting node waits for the answers.
	timer := time.NewTimer(h.poll(tries))
	defer timer.Stop()
	changed := s.node.MapChanged()
	for {
		select {
		case <-ctx.Done():
			return
		case <-timer.C:
			tries++
			timer.Reset(h.poll(tries))
		case <-heartbeat.C:
			s.publishHeartbeat(false)
			heartbeat.Reset(s.node.UntilHeartbeat())
		case <-changed: // announce the new map immediately
			changed = s.node.MapChanged()
			s.publishHeartbeat(false)
			heartbeat.Reset(s.node.UntilHeartbeat())
			for _, name := range h.members.Unaware() {
				h.queryNode(name, confirmTimeout)
			}
		case <-connected:
			s.publishHeartbeat(false)
			h.queryNode(s.node.Name, answerTimeout) // the answer proves that the subscriptions work
			signal(s.publisher.reprobe)
		case <-s.publisher.reprobe:
			tries = 0
			timer.Reset(max(0, minBroadcastInterval-time.Since(h.lastBroadcast)))
		case <-h.claimTimer.C:
			h.acceptClaims()
		case name := <-s.toProbe:
			h.queryNode(name, confirmTimeout)
		case msg := <-h.answers:
			if err := h.handleAnswer(msg); err != nil {
				s.fail(err)
				return
			}
		}
	}
}

// poll queries all nodes and retries denied permissions. It returns the interval until the next poll.
func (h *handshake) poll(tries int) time.Duration {
	h.queryAll()
	h.server.reconnectIfDenied()
	return h.pollInterval(tries)
}

// pollInterval returns the pause after the given number of polls. A leaf has no other way to learn which nodes are up,
// so it polls at each of its heartbeats. Long intervals of other nodes end within a second after a leaf's heartbeat,
// while it is awake anyway, with jitter so that the nodes do not all poll at once.
func (h *handshake) pollInterval(tries int) time.Duration {
	now, pause := h.server.node.Clock.Now(), members.Backoff(tries)
	pause -= rand.N(pause / 8)
	switch {
	case h.server.isLeaf():
		return min(pause, h.server.node.UntilHeartbeat())
	case pause < events.LeafInterval.Duration():
		return pause
	}
	pause /= 2
	return pause + events.LeafInterval.UntilBeat(now.Add(pause)) + rand.N(events.BeatEvery)
}

// handleAnswer handles an answer while the node serves. An error means that the node must leave the bus.
func (h *handshake) handleAnswer(msg *nats.Msg) error {
	info, conflict := h.checkAnswer(msg)
	switch {
	case info.ID == h.server.runID:
		h.server.clearDenial()
	case info.Node != "" && h.server.node.AdoptMapAsNonMember(info): // it started before it could reach the others
	case conflict == nil, errors.Is(conflict, members.ErrNewerMap): // acceptClaims adopts a newer map
	case h.yieldsTo(info):
		return conflict
	default: // if the other process is a newcomer, it leaves
		if errors.Is(conflict, events.ErrNameTaken) && !isNewcomer(info) && h.members.HasAsked(info.ID, time.Now()) {
			h.server.node.FenceDuplicate(conflict)
		}
		h.reportConflict(info, conflict)
	}
	return nil
}

// yieldsTo reports whether this node leaves in favor of other. It does so only if it is a newcomer and has seen a
// query from other, which a forged answer cannot provide. Of two newcomers, the one that started later leaves.
func (h *handshake) yieldsTo(other events.Info) bool {
	if !isNewcomer(h.server.node.Info()) || !h.members.HasAsked(other.ID, time.Now()) {
		return false
	}
	return !isNewcomer(other) || other.ID.Compare(h.server.runID) < 0
}

func isNewcomer(info events.Info) bool {
	return time.Duration(info.UptimeMS)*time.Millisecond <= newcomerPeriod
}

// reportConflict logs and publishes that a conflicting process is on the bus.
func (h *handshake) reportConflict(other events.Info, conflict error) {
	if !h.members.Report(other.ID, time.Now()) {
		return
	}
	h.server.Logger.Error("another process conflicts with this node; this node keeps running",
		"other", other.Node, "run", other.ID, "err", conflict)
	h.server.publisher.Notify(events.Event{Type: events.EventMapMismatch, Detail: conflict.Error()})
}

// recordSender notes which process sent a query, if the query says so. A process that is new on the bus is queried in
// return. So is, every time, one with this node's name or with a newer map.
func (s *Server) recordSender(message []byte) {
	var a querySender
	if len(message) < len(`{"x-run":""}`) || json.Unmarshal(message, &a) != nil || a.Run == s.runID || a.Run.IsZero() {
		return
	}
	if s.node.Members().NoteAsker(a.Run, time.Now()) {
		s.ProbeAll()
	}
	if a.From == s.node.Name || a.Map.Epoch > s.node.Map().Epoch() && isName(a.From) {
		s.scheduleProbe(a.From)
	}
}

func (s *Server) fail(err error) {
	select {
	case s.failed <- err:
	default:
	}
}
