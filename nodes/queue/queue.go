// Package queue hands jobs to workers; see package job for what a job is.
//
// To take a job is to move its "due" to the end of a lease, and to raise its "tries", in one conditional write. So the
// key holds all state, and the version that this write gives it belongs to one worker. Everything else is a hint:
//
//  1. The worker's node asks the home of the prefix for a job (take.go). The home is the node to which package delegate
//     would send a transaction on a key of that name.
//  2. The home scans and watches the prefix (home.go), and keeps its first jobs in order (index.go). It offers the one
//     that has been due for longest, and then passes it over for a moment.
//  3. The worker's node claims that job. If it is not due after all, the node tells the home, and asks again.
//
// A question changes no key, so it is safe to repeat at another home. Two homes cost time, and never correctness.
package queue

import (
	"context"
	"encoding/json"
	"fmt"
	"sync"
	"time"

	"dht/events"
	"dht/nodes/delegate"
)

const (
	maxHomes = 256
	// homeLasts is how long a home outlives its last question, unless it has jobs to report.
	homeLasts = 5 * time.Minute
)

// Server takes jobs for the workers of one node, and is the home of some prefixes. It is safe for concurrent use.
type Server struct {
	delegator *delegate.Delegator
	source    Source
	ctx       context.Context
	stop      context.CancelCauseFunc
	running   sync.WaitGroup

	mu    sync.Mutex
	homes map[string]*usedHome
}

// usedHome is a home, and how it is used. The server's mutex guards that.
type usedHome struct {
	*home
	askers  int
	askedAt time.Time
}

// NewServer returns a server without homes. The caller must close it.
func NewServer(d *delegate.Delegator, source Source) *Server {
	s := &Server{delegator: d, source: source, homes: map[string]*usedHome{}}
	s.ctx, s.stop = context.WithCancelCause(context.Background())
	return s
}

// Close ends all homes, and the waiting of all takes.
func (s *Server) Close() {
	s.mu.Lock()
	s.stop(fmt.Errorf("%w: the node is stopping: ask again", events.ErrUnreachable))
	s.mu.Unlock()
	s.running.Wait()
}

// Answer answers the question of another node; see [delegate.Delegator.Ask].
func (s *Server) Answer(message []byte) ([]byte, error) {
	var q question
	if err := json.Unmarshal(message, &q); err != nil {
		return nil, fmt.Errorf("%w: decode the question for a job: %v", events.ErrBadRequest, err)
	}
	q.Wait = min(q.Wait, maxQuestionWait)

	o, err := s.answer(q)
	if err != nil {
		return nil, err
	}
	return json.Marshal(o)
}

// answer makes this node the home of the question's prefix.
func (s *Server) answer(q question) (offer, error) {
	h, err := s.useHome(q.Prefix)
	if err != nil {
		return offer{}, err
	}
	defer func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		h.askers--
		h.askedAt = time.Now()
	}()
	return h.answer(q)
}

// useHome returns the home of prefix with one more asker, and starts it if necessary.
func (s *Server) useHome(prefix []byte) (*usedHome, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if err := context.Cause(s.ctx); err != nil {
		return nil, err
	}

	h := s.homes[string(prefix)]
	if h == nil || h.ctx.Err() != nil {
		delete(s.homes, string(prefix))
		if len(s.homes) >= maxHomes && !s.endIdlest() {
			return nil, fmt.Errorf("%w: workers are waiting for %d other queues of this node", events.ErrBusy, maxHomes)
		}

		h = &usedHome{home: newHome(s.ctx, prefix, s.delegator.Coordinator.Node.ExpiryNow)}
		s.homes[string(prefix)] = h
		s.running.Go(func() { h.run(s.source) })
		s.running.Go(func() { s.endWhenIdle(h) })
	}
	h.askers++
	return h, nil
}

var errIdle = fmt.Errorf("%w: the queue was idle: ask again", events.ErrBusy)

// endIdlest ends the home that has had no asker for longest, and reports whether there was one. mu must be held.
func (s *Server) endIdlest() bool {
	var idlest *usedHome
	for _, h := range s.homes {
		if h.askers == 0 && (idlest == nil || h.askedAt.Before(idlest.askedAt)) {
			idlest = h
		}
	}

	if idlest != nil {
		idlest.end(errIdle)
		delete(s.homes, string(idlest.prefix))
	}
	return idlest != nil
}

// endWhenIdle ends h after homeLasts without a question. It forgets h when that has stopped for any reason.
func (s *Server) endWhenIdle(h *usedHome) {
	for ended := false; !ended; {
		await(h.ctx, nil, homeLasts/10)

		// The operator must still learn of overdue jobs when all workers have gone.
		isNeeded := h.hasKeysToReport() && s.delegator.Coordinator.Executor([][]byte{h.prefix}) == ""

		s.mu.Lock()
		if !isNeeded && h.askers == 0 && time.Since(h.askedAt) >= homeLasts {
			h.end(errIdle)
		}
		ended = h.ctx.Err() != nil
		if ended && s.homes[string(h.prefix)] == h {
			delete(s.homes, string(h.prefix))
		}
		s.mu.Unlock()
	}
}
