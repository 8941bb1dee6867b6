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

const (
	maxStreams = 100
	// maxUnanswered is how long a stream keeps its place for certain without an answer to a heartbeat.
	maxUnanswered = 10 * time.Second
)

// login identifies the client of a stream, as far as a node can tell.
type login struct {
	user     string // of the cluster
	Account  string `json:"acc"`  // if it is not the node's
	NATSUser string `json:"user"` // if that account shares it
}

func loginOf(m *nats.Msg, user *access.User) (l login) {
	_ = json.Unmarshal([]byte(m.Header.Get("Nats-Request-Info")), &l) // the server adds it only across accounts
	if user != nil {
		l.user = user.Name
	}
	return l
}

// places limits the number of a node's streams, and their memory. It is safe for concurrent use.
//
// The NATS server does not report that a client has left if that was in another account, or still uses the inbox. Nor
// does the lack of answers prove it: older clients send none, and users may not publish to inboxes. So an unanswered
// stream runs until its own login needs the place.
type places struct {
	node     string
	maxBytes int64

	mu      sync.Mutex // guards the fields below
	streams []*stream  // oldest first
	bytes   int64
}

// take finds a place for a new stream.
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

// resize records the memory that s holds, and ends s if it has grown beyond the limit.
func (p *places) resize(s *stream, bytes int64, isNew bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if !slices.Contains(p.streams, s) { // it is ending
		return
	}

	growth := bytes - s.held
	s.held = bytes
	p.bytes += growth

	// A new stream leaves room for the others to grow, or one of them might end in its stead.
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

// replace ends the oldest other stream of the login of s that mayEnd accepts, if there is one. mu must be held.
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
