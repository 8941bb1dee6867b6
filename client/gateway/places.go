package gateway

import (
	"encoding/json"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/nats-io/nats.go"

	"dht/events"
	"dht/nodes/access"
)

// A stream is the series of messages by which one NATS client follows a key or a prefix; see follow.go. Each stream
// takes one of a node's maxStreams places, and a share of the memory for streams.

const (
	maxStreams = 100
	// maxUnanswered is how long a client may leave the heartbeats of its stream unanswered. After that the stream
	// counts as unanswered, and may lose its place; see [places].
	maxUnanswered = 10 * time.Second
)

// login identifies the client of a stream, as far as a node can tell. Several clients may have the same login.
type login struct {
	user     string // the name of the dht user
	Account  string `json:"acc"`  // the client's NATS account, if it is not the node's
	NATSUser string `json:"user"` // the NATS user, if that account shares it with the node
}

// loginOf returns the login of the client that has sent m. user is nil in a cluster without users.
func loginOf(m *nats.Msg, user *access.User) (l login) {
	_ = json.Unmarshal([]byte(m.Header.Get("Nats-Request-Info")), &l) // the server adds it only across accounts
	if user != nil {
		l.user = user.Name
	}
	return l
}

// places limits the number of a node's streams, and their memory. It is safe for concurrent use.
//
// A stream normally ends when the NATS server reports that the client's inbox has no subscriber. No such report comes
// if the client was in another NATS account, or if it has stopped following but still uses the inbox. Unanswered
// heartbeats do not prove that a client has left either: a client need not answer, and the cluster's users may not
// publish to inboxes.
//
// So an unanswered stream keeps running. It is ended only to make room for another stream with the same login.
type places struct {
	node     string
	maxBytes int64

	mu      sync.Mutex // guards the fields below
	streams []*stream  // oldest first
	bytes   int64      // held by all streams together
}

// take finds a place for a new stream. If all places are taken, it ends an unanswered stream with the same login, or
// else fails.
func (p *places) take(s *stream) error {
	p.mu.Lock()
	defer p.mu.Unlock()

	if len(p.streams) >= maxStreams && !p.replace(s, (*stream).isUnanswered) {
		return fmt.Errorf("%w: %s has %d streams already: follow a common prefix, or connect to another node",
			events.ErrBusy, p.node, maxStreams)
	}
	p.streams = append(p.streams, s)
	return nil
}

// resize records that s now holds so many bytes. If that growth takes all streams together beyond the limit, resize
// ends streams until the rest fit: first those of the same login that are unanswered and from another NATS account, and
// then s itself. isNew means that s has never been up to date, and so is still loading its first values.
func (p *places) resize(s *stream, bytes int64, isNew bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if !slices.Contains(p.streams, s) { // it is ending
		return
	}

	growth := bytes - s.held
	s.held = bytes
	p.bytes += growth

	// A new stream must leave a quarter of the memory free. Otherwise an established stream might be the next to grow,
	// and would be ended instead of the new one.
	limit := p.maxBytes
	if isNew {
		limit -= limit / 4
	}
	for growth > 0 && p.bytes > limit {
		// Without this, the streams of clients that have left another account would keep the memory for ever.
		if !p.replace(s, (*stream).isUnansweredAcrossAccounts) {
			p.end(s, fmt.Errorf("%w: the streams of %s have used up their %d MiB of memory: follow fewer keys",
				events.ErrBusy, p.node, p.maxBytes>>20))
			return
		}
	}
}

// replace makes room for s. Among the other streams with the same login, it ends the oldest for which mayEnd is true.
// It reports whether there was one. mu must be held.
func (p *places) replace(s *stream, mayEnd func(*stream) bool) bool {
	for _, old := range p.streams {
		if old != s && old.login == s.login && mayEnd(old) {
			p.end(old, fmt.Errorf("%w: %s needed the place of this stream: ask again", events.ErrUnreachable, p.node))
			return true
		}
	}
	return false
}

// release frees the place of a stream that has ended.
func (p *places) release(s *stream) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.end(s, nil)
}

// end stops s and frees its place. It may be repeated. mu must be held.
func (p *places) end(s *stream, why error) {
	s.stop(why)
	p.streams = slices.DeleteFunc(p.streams, func(other *stream) bool { return other == s })
	p.bytes -= s.held
	s.held = 0
}
