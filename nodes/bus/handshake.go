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
	confirmFor  = time.Second            // a node that was said to differ has to say so itself
	answerFor   = 5 * time.Second        // answers to a question are heard
	askPause    = time.Second            // between two questions that something else gave rise to
	askNodeEach = 100 * time.Millisecond // one node is not asked more often
	maxPending  = 16                     // questions to single nodes that are open
	// newcomer is how long after its start a node leaves when another is in its
	// place. From then on it stays, whatever is said.
	newcomer = 10 * time.Second
)

// handshake asks who else is on the bus, all the time: to refuse a name that is
// taken or a map that differs, and to learn which nodes hold no key of an
// earlier map. Anyone can write to an inbox: an answer counts when its question
// is open, and a conflict when the node that it is about says so itself, to a
// question of its own. What was heard is kept in [members.Table].
type handshake struct {
	server  *Server
	members *members.Table
	inbox   string // of all questions, with its last dot; nobody can guess it
	sub     *nats.Subscription
	answers chan *nats.Msg
	asked   uint64             // how many questions there were
	last    time.Time          // when everybody was asked last
	open    map[string]inquiry // by its inbox
	judge   *time.Timer        // when a claim is old enough
}

// inquiry is a question that may still be answered.
type inquiry struct {
	to           string // the node that was asked; empty: everybody
	asked, until time.Time
}

// asker is what a node's own question says of it: of two processes of one name each wants to hear the other
// ask, and who hears no beats hears so of a newer map.
type asker struct {
	From string         `json:"x-from"`
	Run  events.Version `json:"x-run"`
	Map  events.MapID   `json:"x-map"`
}

func (s *Server) newHandshake() (*handshake, error) {
	h := &handshake{server: s, members: s.node.Members(), answers: make(chan *nats.Msg, 256),
		open: map[string]inquiry{}}
	h.judge = time.NewTimer(members.ClaimFor)
	h.inbox = events.NewInbox(s.conn.Opts.InboxPrefix) + "."
	var err error
	if h.sub, err = s.conn.ChanSubscribe(h.inbox+"*", h.answers); err != nil {
		return nil, fmt.Errorf("subscribe to an inbox: %w", err)
	}
	return h, nil
}

func (h *handshake) close() {
	h.judge.Stop()
	_ = h.sub.Unsubscribe()
}

// ask asks everybody.
func (h *handshake) ask() {
	h.last = time.Now()
	h.put(h.server.Subjects.Broadcast(events.OpInfo), inquiry{"", h.last, h.last.Add(answerFor)})
}

// askNode asks one node, unless that was just done.
func (h *handshake) askNode(name string, lasting time.Duration) {
	now, pending := time.Now(), 0
	for _, q := range h.open {
		if q.to == name && now.Sub(q.asked) < askNodeEach {
			return
		}
		if q.to != "" && now.Before(q.until) {
			pending++
		}
	}
	if pending < maxPending {
		h.put(h.server.Subjects.Node(name, events.OpInfo), inquiry{name, now, now.Add(lasting)})
	}
}

func (h *handshake) put(subject string, q inquiry) {
	h.forget(q.asked)
	h.asked++
	inbox := h.inbox + strconv.FormatUint(h.asked, 36)
	h.open[inbox] = q
	s := h.server
	text, _ := json.Marshal(asker{From: s.node.Name, Run: s.run, Map: s.node.Map().ID()}) // which always can be written
	s.logError("ask who is there", s.conn.PublishRequest(subject, inbox, text))
}

// forget closes the questions whose time is over.
func (h *handshake) forget(now time.Time) {
	for inbox, q := range h.open {
		if now.After(q.until) {
			delete(h.open, inbox)
		}
	}
}

// pending reports whether a conflict still waits to be confirmed.
func (h *handshake) pending(now time.Time) bool {
	for _, q := range h.open {
		if q.to != "" && now.Before(q.until) {
			return true
		}
	}
	return false
}

// hear passes an answer on to the node. What says that it cannot be on the same
// bus is a reason to ask who says so; only when that one says it, too, it is
// returned. What cannot be read, or was not asked, counts as silence.
func (h *handshake) hear(msg *nats.Msg) (info events.Info, conflict error) {
	q, asked := h.open[msg.Subject]
	if !asked || time.Now().After(q.until) || len(msg.Data) == 0 { // empty: no responders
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
			h.await(h.members.Deny(msg.Subject, time.Now())) // whoever says something else makes it up
			h.members.Locate(info)
		}
		h.members.RoundTrip(info.Node, time.Since(q.asked))
		return info, h.server.node.HandlePeerInfo(info, events.PathNATS)
	case q.to == info.Node:
		h.await(h.members.Claim(msg.Subject, info, time.Now()))
		return info, conflict
	case q.to == "" && isName(info.Node):
		h.askNode(info.Node, confirmFor)
	}
	return events.Info{}, nil
}

// await sees to it that claims are judged in time.
func (h *handshake) await(waiting bool) {
	if waiting {
		h.judge.Reset(members.ClaimFor)
	}
}

// believe acts on what nobody has denied in time.
func (h *handshake) believe() {
	infos, waiting := h.members.Undenied(time.Now())
	h.await(waiting)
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
	defer s.beat(true)
	beat := time.NewTimer(s.node.UntilHeartbeat())
	defer beat.Stop()
	connected := s.conn.StatusChanged(nats.CONNECTED)
	defer s.conn.RemoveStatusListener(connected)
	// The first question does not go by the timer, which news can put off: a node that starts waits for its answers.
	timer := time.NewTimer(h.askAll(tries))
	defer timer.Stop()
	changed := s.node.MapChanged()
	for {
		select {
		case <-ctx.Done():
			return
		case <-timer.C:
			tries++
			timer.Reset(h.askAll(tries))
		case <-beat.C:
			s.beat(false)
			beat.Reset(s.node.UntilHeartbeat())
		case <-changed: // the others are to hear of it at once
			changed = s.node.MapChanged()
			s.beat(false)
			beat.Reset(s.node.UntilHeartbeat())
			for _, name := range h.members.Unaware() {
				h.askNode(name, confirmFor)
			}
		case <-connected:
			s.beat(false)
			h.askNode(s.node.Name, answerFor) // it is on the bus when that comes back
			signal(s.publisher.anew)
		case <-s.publisher.anew:
			tries = 0
			timer.Reset(max(0, askPause-time.Since(h.last)))
		case <-h.judge.C:
			h.believe()
		case name := <-s.unsure:
			h.askNode(name, confirmFor)
		case msg := <-h.answers:
			if err := h.take(msg); err != nil {
				s.fail(err)
				return
			}
		}
	}
}

// askAll asks the nodes and the NATS server, and returns the pause until the next time.
func (h *handshake) askAll(tries int) time.Duration {
	h.ask()
	h.server.askForPermission()
	return h.pause(tries)
}

// pause is how long to wait until everybody is asked again, after so many times. Who rests has no other way to hear
// that they are up, and asks at each beat. So in the end the others ask when he is awake, within a second: not all at
// once.
func (h *handshake) pause(tries int) time.Duration {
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

// take hears an answer while the node serves. An error says why it has to leave.
func (h *handshake) take(msg *nats.Msg) error {
	info, conflict := h.hear(msg)
	switch {
	case info.ID == h.server.run:
		h.server.permitted()
	case info.Node != "" && h.server.node.AdoptMapAsNonMember(info): // it has started before it could hear the others
	case conflict == nil, errors.Is(conflict, members.ErrNewerMap): // that map is followed, see believe
	case h.leaves(info):
		return conflict
	default: // one that is new leaves by itself
		if errors.Is(conflict, events.ErrNameTaken) && !isNew(info) && h.members.HasAsked(info.ID, time.Now()) {
			h.server.node.FenceDuplicate(conflict)
		}
		h.report(info, conflict)
	}
	return nil
}

// leaves reports whether this node makes room for another: only when it is new
// itself, and has heard the other ask, which no mere answer can pretend. Of two
// that are new the run that began later leaves.
func (h *handshake) leaves(other events.Info) bool {
	if !isNew(h.server.node.Info()) || !h.members.HasAsked(other.ID, time.Now()) {
		return false
	}
	return !isNew(other) || other.ID.Compare(h.server.run) < 0
}

func isNew(info events.Info) bool { return time.Duration(info.UptimeMS)*time.Millisecond <= newcomer }

// report says that another process cannot be on the same bus, but is.
func (h *handshake) report(other events.Info, conflict error) {
	if !h.members.Report(other.ID, time.Now()) {
		return
	}
	h.server.Logger.Error("another process is in conflict with this node, which stays",
		"other", other.Node, "run", other.ID, "err", conflict)
	h.server.publisher.Notify(events.Event{Type: events.EventMapMismatch, Detail: conflict.Error()})
}

// noteAsker remembers which run has asked, where a question says so. One that is
// new on the bus is asked in turn; one of this node's own name, or that goes by a newer map, whenever it asks.
func (s *Server) noteAsker(message []byte) {
	var a asker
	if len(message) < len(`{"x-run":""}`) || json.Unmarshal(message, &a) != nil || a.Run == s.run || a.Run.IsZero() {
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
