package invite

import (
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"sync"
	"time"

	"dht/events"
	"dht/events/util/sleep"
)

// The management verbs that an inviter sends to nodes.
const (
	PollVerb  = "invite"       // the body is a [Poll], the result a list of [Pending]
	ProbeVerb = "invite-probe" // the body is a [Probe], the result a boolean
)

// Poll opens or extends an invitation at a node, and delivers replies.
type Poll struct {
	ID      string  `json:"id"`
	Replies []Reply `json:"replies,omitempty"`
	Close   bool    `json:"close,omitempty"`
}

// Pending is a request that waits for the inviter.
type Pending struct {
	Seq     uint64 `json:"seq"`
	From    string `json:"from"` // the newcomer's IP address as the node sees it
	Message []byte `json:"message"`
}

// Reply answers the [Pending] with the same Seq.
type Reply struct {
	Seq     uint64 `json:"seq"`
	Message []byte `json:"message,omitempty"` // empty if the sender does not have the token
}

const (
	lease          = 15 * time.Second // how long an invitation stays open without a poll
	replyTimeout   = 20 * time.Second
	reopenInterval = 50 * time.Millisecond // how often a request checks whether its invitation is open again
	maxInvitations = 64
	maxPending     = 4       // per invitation
	maxRequest     = 4 << 10 // bytes

	// Each source, an IPv4 address or an IPv6 /64 network, may make maxAttempts attempts per attemptWindow. Once
	// maxSources have tried in a window, further sources are refused.
	maxAttempts   = 10
	attemptWindow = time.Minute
	maxSources    = 4096
)

var errNoInvitation = fmt.Errorf("%w: the token was used or has expired, or its dht invite has ended: "+
	"run dht invite again", events.ErrRefused)

var errNoReply = fmt.Errorf("%w from dht invite: check that it still runs, and try again", events.ErrUnreachable)

// Relay passes requests from newcomers (dht join) to inviters (dht invite). An inviter listens on no port, so it polls:
// each poll keeps its invitation open, delivers its replies, and fetches the requests that are waiting.
//
// A Relay holds no secret. The zero value is ready, and safe for concurrent use.
type Relay struct {
	// Started is when the node started. Invitations do not outlive a restart, and an inviter needs some seconds to open
	// its own again. So for one lease after Started, a request for an unknown invitation waits instead of failing.
	Started time.Time

	mu          sync.Mutex // guards what follows
	invitations map[string]*invitation
	seq         uint64
	attempts    map[netip.Prefix]int // since windowStart
	windowStart time.Time
}

type invitation struct {
	polled  time.Time
	closed  bool // a closed invitation is kept for a lease, so that a delayed poll does not open it again
	waiting map[uint64]waiter
}

type waiter struct {
	Pending
	reply chan []byte // has room for the one reply
}

// Poll handles [PollVerb]. Every poll returns all unanswered requests, so a lost result does no harm.
func (r *Relay) Poll(body []byte) ([]byte, error) {
	var p Poll
	if err := json.Unmarshal(body, &p); err != nil {
		return nil, fmt.Errorf("%w: %v", events.ErrBadRequest, err)
	}

	r.mu.Lock()
	defer r.mu.Unlock()
	maps.DeleteFunc(r.invitations, func(id string, i *invitation) bool {
		return id != p.ID && time.Since(i.polled) > lease
	})

	i := r.invitations[p.ID]
	if i == nil {
		if r.countOpen() >= maxInvitations {
			return nil, fmt.Errorf("%w: %d invitations are open already", events.ErrBusy, maxInvitations)
		}
		if r.invitations == nil {
			r.invitations = map[string]*invitation{}
		}
		i = &invitation{waiting: map[uint64]waiter{}}
		r.invitations[p.ID] = i
	}

	i.polled = time.Now()
	for _, reply := range p.Replies {
		i.deliver(reply)
	}

	// Closing answers the waiting requests with a refusal.
	pending := []Pending{}
	for _, seq := range slices.Sorted(maps.Keys(i.waiting)) {
		if p.Close {
			i.deliver(Reply{Seq: seq})
		} else {
			pending = append(pending, i.waiting[seq].Pending)
		}
	}
	i.closed = i.closed || p.Close
	return json.Marshal(pending)
}

// countOpen returns the number of invitations that are not closed. mu must be held.
func (r *Relay) countOpen() (n int) {
	for _, i := range r.invitations {
		if !i.closed {
			n++
		}
	}
	return n
}

func (i *invitation) deliver(reply Reply) {
	if w, ok := i.waiting[reply.Seq]; ok {
		w.reply <- reply.Message
		delete(i.waiting, reply.Seq)
	}
}

// Forward passes the message of an unauthenticated client at the address from to its inviter, and returns the reply.
func (r *Relay) Forward(ctx context.Context, from string, message []byte) ([]byte, error) {
	at, _ := netip.ParseAddrPort(from) // all unparsable addresses count as one source
	source := at.Addr().Unmap()
	id, err := r.admit(source, message)
	if err != nil {
		return nil, err
	}

	ctx, cancel := context.WithTimeout(ctx, replyTimeout)
	defer cancel()
	for r.mayReopen(id) {
		if sleep.For(ctx, reopenInterval) != nil {
			return nil, errNoReply
		}
	}

	i, w, err := r.enqueue(id, source, message)
	if err != nil {
		return nil, err
	}

	select {
	case reply := <-w.reply:
		if len(reply) == 0 {
			return nil, errNoInvitation
		}
		return reply, nil
	case <-ctx.Done():
		r.mu.Lock()
		defer r.mu.Unlock()
		delete(i.waiting, w.Seq)
		return nil, errNoReply
	}
}

// admit checks a request, and returns the ID of its invitation. Anybody can send one, so every resource is limited.
func (r *Relay) admit(source netip.Addr, message []byte) (id string, err error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if !r.allow(source) {
		return "", fmt.Errorf("%w: too many attempts to join: wait a minute", events.ErrBusy)
	}

	var e envelope
	if len(message) > maxRequest || json.Unmarshal(message, &e) != nil {
		return "", fmt.Errorf("%w: this is not a request of dht join", events.ErrBadRequest)
	}
	return e.ID, nil
}

// mayReopen reports whether an unknown invitation may be from before the node's restart; see [Relay.Started].
func (r *Relay) mayReopen(id string) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.invitations[id] == nil && time.Since(r.Started) < lease
}

// enqueue adds a request to its invitation.
func (r *Relay) enqueue(id string, source netip.Addr, message []byte) (*invitation, waiter, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	i := r.invitations[id]
	switch {
	case i == nil || i.closed || time.Since(i.polled) > lease:
		return nil, waiter{}, errNoInvitation
	case len(i.waiting) >= maxPending:
		return nil, waiter{}, fmt.Errorf("%w: other requests with this token are waiting: try again", events.ErrBusy)
	}

	r.seq++
	w := waiter{Pending{Seq: r.seq, From: source.String(), Message: slices.Clone(message)}, make(chan []byte, 1)}
	i.waiting[w.Seq] = w
	return i, w, nil
}

// allow counts an attempt, and reports whether it is within the limit. mu must be held.
func (r *Relay) allow(source netip.Addr) bool {
	if r.attempts == nil || time.Since(r.windowStart) > attemptWindow {
		r.attempts = map[netip.Prefix]int{}
		r.windowStart = time.Now()
	}

	network, _ := source.Prefix(min(source.BitLen(), 64)) // one machine may have a whole IPv6 network
	n := r.attempts[network]
	tooManySources := n == 0 && len(r.attempts) >= maxSources
	if n >= maxAttempts || tooManySources {
		return false
	}
	r.attempts[network]++
	return true
}
