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
	confirmTimeout       = time.Second            // a node that was said to differ has to say so itself
	answerTimeout        = 5 * time.Second        // answers to a question are heard
	minBroadcastInterval = time.Second            // between two questions that something else gave rise to
	minQueryInterval     = 100 * time.Millisecond // one node is not asked more often
	maxPending           = 16                     // questions to single nodes that are open
	// newcomerPeriod is how long after its start a node leaves when another is in its
	// place. From then on it stays, whatever is said.
	newcomerPeriod = 10 * time.Second
)

// handshake asks who else is on the bus, all the time: to refuse a name that is
// taken or a map that differs, and to learn which nodes hold no key of an
// earlier map. Anyone can write to an inbox: an answer counts when its question
// is open, and a conflict when the node that it is about says so itself, to a
// question of its own. What was heard is kept in [members.Table].
type handshake struct {
	server        *Server
	members       *members.Table
	inbox         string // of all questions, with its last dot; nobody can guess it
	sub           *nats.Subscription
	answers       chan *nats.Msg
	queries       uint64           // how many questions there were
	lastBroadcast time.Time        // when everybody was asked last
	open          map[string]query // by its inbox
	claimTimer    *time.Timer      // when a claim is old enough
}

// query is a question that may still be answered.
type query struct {
	to             string // the node that was asked; empty: everybody
	sent, deadline time.Time
}

// querySender is what a node's own question says of it: of two processes of one name each wants to hear the other
// ask, and who hears no beats hears so of a newer map.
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

// queryAll asks everybody.
func (h *handshake) queryAll() {
	h.lastBroadcast = time.Now()
	h.send(h.server.Subjects.Broadcast(events.OpInfo), query{"", h.lastBroadcast, h.lastBroadcast.Add(answerTimeout)})
}

// queryNode asks one node, unless that was just done.
func (h *handshake) queryNode(name string, lasting time.Duration) {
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
		h.send(h.server.Subjects.Node(name, events.OpInfo), query{name, now, now.Add(lasting)})
	}
}

func (h *handshake) send(subject string, q query) {
	h.expire(q.sent)
	h.queries++
	inbox := h.inbox + strconv.FormatUint(h.queries, 36)
	h.open[inbox] = q
	s := h.server
	text, _ := json.Marshal(querySender{From: s.node.Name, Run: s.runID, Map: s.node.Map().ID()}) // which always can be written
	s.logError("ask who is there", s.conn.PublishRequest(subject, inbox, text))
}

// expire closes the questions whose time is over.
func (h *handshake) expire(now time.Time) {
	for inbox, q := range h.open {
		if now.After(q.deadline) {
			delete(h.open, inbox)
		}
	}
}

// awaitsConfirmation reports whether a conflict still waits to be confirmed.
func (h *handshake) awaitsConfirmation(now time.Time) bool {
	for _, q := range h.open {
		if q.to != "" && now.Before(q.deadline) {
			return true
		}
	}
	return false
}

// checkAnswer passes an answer on to the node. What says that it cannot be on the same
// bus is a reason to ask who says so; only when that one says it, too, it is
// returned. What cannot be read, or was not asked, counts as silence.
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
			h.scheduleClaims(h.members.Deny(msg.Subject, time.Now())) // whoever says something else makes it up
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

// scheduleClaims sees to it that claims are judged in time.
func (h *handshake) scheduleClaims(waiting bool) {
	if waiting {
		h.claimTimer.Reset(members.ClaimFor)
	}
}

// acceptClaims acts on what nobody has denied in time.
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

// run goes on asking, ever more seldom, until ctx ends.
func (h *handshake) run(ctx context.Context) {
	s, tries := h.server, 1
	defer h.close()
	defer s.publishHeartbeat(true)
	beat := time.NewTimer(s.node.UntilHeartbeat())
	defer beat.Stop()
	connected := s.conn.StatusChanged(nats.CONNECTED)
	defer s.conn.RemoveStatusListener(connected)
	// The first question does not go by the timer, which news can put off: a node that starts waits for its answers.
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
		case <-beat.C:
			s.publishHeartbeat(false)
			beat.Reset(s.node.UntilHeartbeat())
		case <-changed: // the others are to hear of it at once
			changed = s.node.MapChanged()
			s.publishHeartbeat(false)
			beat.Reset(s.node.UntilHeartbeat())
			for _, name := range h.members.Unaware() {
				h.queryNode(name, confirmTimeout)
			}
		case <-connected:
			s.publishHeartbeat(false)
			h.queryNode(s.node.Name, answerTimeout) // it is on the bus when that comes back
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

// poll asks the nodes and the NATS server, and returns the pause until the next time.
func (h *handshake) poll(tries int) time.Duration {
	h.queryAll()
	h.server.reconnectIfDenied()
	return h.pollInterval(tries)
}

// pollInterval is how long to wait until everybody is asked again, after so many times. Who rests has no other way to hear
// that they are up, and asks at each beat. So in the end the others ask when he is awake, within a second: not all at
// once.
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

// handleAnswer hears an answer while the node serves. An error says why it has to leave.
func (h *handshake) handleAnswer(msg *nats.Msg) error {
	info, conflict := h.checkAnswer(msg)
	switch {
	case info.ID == h.server.runID:
		h.server.clearDenial()
	case info.Node != "" && h.server.node.AdoptMapAsNonMember(info): // it has started before it could hear the others
	case conflict == nil, errors.Is(conflict, members.ErrNewerMap): // that map is followed, see believe
	case h.yieldsTo(info):
		return conflict
	default: // one that is new leaves by itself
		if errors.Is(conflict, events.ErrNameTaken) && !isNewcomer(info) && h.members.HasAsked(info.ID, time.Now()) {
			h.server.node.FenceDuplicate(conflict)
		}
		h.reportConflict(info, conflict)
	}
	return nil
}

// yieldsTo reports whether this node makes room for another: only when it is new
// itself, and has heard the other ask, which no mere answer can pretend. Of two
// that are new the run that began later leaves.
func (h *handshake) yieldsTo(other events.Info) bool {
	if !isNewcomer(h.server.node.Info()) || !h.members.HasAsked(other.ID, time.Now()) {
		return false
	}
	return !isNewcomer(other) || other.ID.Compare(h.server.runID) < 0
}

func isNewcomer(info events.Info) bool {
	return time.Duration(info.UptimeMS)*time.Millisecond <= newcomerPeriod
}

// reportConflict says that another process cannot be on the same bus, but is.
func (h *handshake) reportConflict(other events.Info, conflict error) {
	if !h.members.Report(other.ID, time.Now()) {
		return
	}
	h.server.Logger.Error("another process is in conflict with this node, which stays",
		"other", other.Node, "run", other.ID, "err", conflict)
	h.server.publisher.Notify(events.Event{Type: events.EventMapMismatch, Detail: conflict.Error()})
}

// recordSender remembers which run has asked, where a question says so. One that is
// new on the bus is asked in turn; one of this node's own name, or that goes by a newer map, whenever it asks.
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
