package moment

import (
	"bytes"
	"context"
	"encoding/gob"
	"encoding/json"
	"errors"
	"fmt"
	"sync"
	"time"

	"dht/events"
)

const (
	maxSessions = 32
	maxIdle     = 10 * time.Minute // a dump pauses while its output is blocked
	maxBuffered = 1 << 20          // bytes of a stream that wait for the client, apart from one element

	// maxTouchedBytes bounds the node's memory for the keys of a session. The past state takes several times as much.
	maxTouchedBytes = 32 << 20
	touchedOverhead = 64
)

var errTooBusy = fmt.Errorf("%w: too many keys were written meanwhile for a node to keep track of them; "+
	"use an admin's login", events.ErrTooLarge)

// Server runs the sessions of one node. It is safe for concurrent use.
type Server struct {
	open    func(ctx context.Context, prefix []byte) (Source, error)
	running sync.WaitGroup

	mu       sync.Mutex
	sessions map[sessionID]*session // nil after Close
}

// sessionID includes the prefix, because a request is authorized by that.
type sessionID struct{ name, prefix string }

// NewServer returns a server that reads history through open. A source must end its work when ctx is done.
func NewServer(open func(ctx context.Context, prefix []byte) (Source, error)) *Server {
	return &Server{open: open, sessions: map[sessionID]*session{}}
}

// Serve returns the next part of a session's stream, which may be empty. The caller has checked that the client may
// read all keys with prefix. Serve does not block.
func (s *Server) Serve(prefix, body []byte) ([]byte, error) {
	var r request
	if err := json.Unmarshal(body, &r); err != nil {
		return nil, fmt.Errorf("%w: decode the request for a snapshot: %v", events.ErrBadRequest, err)
	}

	s.mu.Lock()
	defer s.mu.Unlock()
	id := sessionID{r.Session, string(prefix)}
	switch isFirst := r.Offset == 0 && !r.Close; {
	case s.sessions[id] != nil:
	case s.sessions == nil, !isFirst:
		return nil, fmt.Errorf("%w: the node has restarted, or the snapshot has paused for more than %v",
			events.ErrRefused, maxIdle)
	case len(s.sessions) >= maxSessions:
		return nil, fmt.Errorf("%w: the node is serving %d other snapshots", events.ErrBusy, maxSessions)
	default:
		s.start(id)
	}
	return s.sessions[id].serve(r)
}

// start begins a session. mu must be held.
func (s *Server) start(id sessionID) {
	ctx, cancel := context.WithCancel(context.Background())
	ses := &session{ctx: ctx, cancel: cancel, idle: time.AfterFunc(maxIdle, cancel), wake: make(chan struct{}, 1)}
	s.sessions[id] = ses

	s.running.Go(func() {
		ses.run(func() (Source, error) { return s.open(ctx, []byte(id.prefix)) })

		// The client has yet to fetch the end of the stream.
		<-ctx.Done()
		ses.idle.Stop()
		s.mu.Lock()
		defer s.mu.Unlock()
		delete(s.sessions, id)
	})
}

// Close ends all sessions, and waits for them.
func (s *Server) Close() {
	s.mu.Lock()
	for _, ses := range s.sessions {
		ses.cancel()
	}
	s.sessions = nil
	s.mu.Unlock()

	s.running.Wait()
}

// session is the snapshot of one client.
type session struct {
	ctx    context.Context
	cancel func()
	idle   *time.Timer
	wake   chan struct{} // signals a request

	mu     sync.Mutex
	checks int // as in the latest request
	past   bool
	offset int    // of buffer in the stream
	buffer []byte // what the client has not acknowledged
}

func (s *session) serve(r request) ([]byte, error) {
	if r.Close {
		s.cancel()
		return nil, nil
	}

	s.mu.Lock()
	defer s.mu.Unlock()
	received := r.Offset - s.offset
	if received < 0 || received > len(s.buffer) {
		return nil, fmt.Errorf("%w: the snapshot is not at offset %d", events.ErrBadRequest, r.Offset)
	}
	s.buffer = s.buffer[received:]
	s.offset = r.Offset
	s.checks = max(s.checks, r.Checks)
	s.past = s.past || r.Past

	s.idle.Reset(maxIdle)
	select {
	case s.wake <- struct{}{}:
	default:
	}
	return bytes.Clone(s.buffer[:min(max(r.MaxBytes, 0), len(s.buffer), maxBuffered/2)]), nil
}

// await blocks until isReady, which is called with mu held, reports true.
func (s *session) await(isReady func() bool) error {
	for {
		s.mu.Lock()
		ready := isReady()
		s.mu.Unlock()
		if ready {
			return nil
		}

		select {
		case <-s.wake:
		case <-s.ctx.Done():
			return context.Cause(s.ctx)
		}
	}
}

// Write appends to the stream, once the client has fetched enough of it.
func (s *session) Write(p []byte) (int, error) {
	if err := s.await(func() bool { return len(s.buffer) < maxBuffered }); err != nil {
		return 0, err
	}

	s.mu.Lock()
	defer s.mu.Unlock()
	s.buffer = append(s.buffer, p...)
	return len(p), nil
}

// run writes the stream.
func (s *session) run(open func() (Source, error)) {
	out := gob.NewEncoder(s)
	source, err := open()
	if err == nil {
		err = s.runSteps(source, out)
		source.Close()
	}

	end := element{End: true}
	if err != nil {
		end.Error = err.Error()
	}
	_ = out.Encode(end) // it fails only if the session is over
}

// runSteps executes the steps that the client requests. It writes the end of each, except for the last.
func (s *session) runSteps(source Source, out *gob.Encoder) error {
	touched := touchedKeys{has: map[string]bool{}}
	for checks := 0; ; checks++ {
		if err := out.Encode(element{End: true}); err != nil {
			return err
		}

		// Without a check there is no moment.
		isCheck := false
		err := s.await(func() bool {
			isCheck = s.checks > checks
			return isCheck || (s.past && checks > 0)
		})
		if err != nil {
			return err
		}

		if !isCheck {
			return writePast(source, touched.keys, out)
		}
		if err := touched.check(source, out); err != nil {
			return err
		}
	}
}

// touchedKeys is what a session has reported.
type touchedKeys struct {
	keys  [][]byte
	has   map[string]bool
	bytes int
}

// check writes the keys that have been touched, except for those that the client knows.
func (t *touchedKeys) check(source Source, out *gob.Encoder) error {
	known := len(t.keys)
	err := source.Touched(func(key []byte) {
		if !t.has[string(key)] && t.bytes <= maxTouchedBytes {
			t.has[string(key)] = true
			t.keys = append(t.keys, bytes.Clone(key))
			t.bytes += touchedOverhead + 2*len(key)
		}
	})
	if t.bytes > maxTouchedBytes {
		err = errors.Join(err, errTooBusy)
	}

	for _, key := range t.keys[known:] {
		if err := out.Encode(element{Key: key}); err != nil {
			return err
		}
	}
	return err
}

func writePast(source Source, keys [][]byte, out *gob.Encoder) error {
	if len(keys) == 0 {
		return nil
	}
	for r, err := range source.Past(keys) {
		if err == nil {
			err = out.Encode(element{Key: r.Key, Value: r.Value, Version: r.Version, Expires: r.Expires})
		}
		if err != nil {
			return err
		}
	}
	return nil
}
