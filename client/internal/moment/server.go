package moment

import (
	"context"
	"crypto/hmac"
	"crypto/rand"
	"crypto/sha256"
	"encoding/gob"
	"encoding/json"
	"errors"
	"fmt"
	"sync"
	"time"

	"dht/events"
)

const (
	maxJobs = 16
	// A job without requests ends after maxIdle, or after minIdle if another needs its place. Its client may have died,
	// or its output may be blocked.
	minIdle = 2 * time.Second
	maxIdle = 10 * time.Minute

	maxTicketAge = 24 * time.Hour
)

// Server runs the jobs of one node. It is safe for concurrent use.
type Server struct {
	open    func(ctx context.Context, prefix []byte) (History, error)
	secret  string // signs tickets
	running sync.WaitGroup

	mu   sync.Mutex
	jobs map[jobID]*job // nil after Close
}

// jobID includes the prefix, because a request is authorized by that.
type jobID struct{ name, prefix string }

// NewServer returns a server that reads history through open. Its calls of a [History] need no Begin.
func NewServer(open func(ctx context.Context, prefix []byte) (History, error)) *Server {
	return &Server{open: open, secret: rand.Text(), jobs: map[jobID]*job{}}
}

// Serve returns the next part of a job's stream, which may be empty. The caller has checked that the client may read
// all keys with prefix. Serve does not block.
func (s *Server) Serve(prefix, body []byte) ([]byte, error) {
	var r request
	if err := json.Unmarshal(body, &r); err != nil {
		return nil, fmt.Errorf("%w: decode the request for a snapshot: %v", events.ErrBadRequest, err)
	}

	s.mu.Lock()
	defer s.mu.Unlock()
	id := jobID{r.Job, string(prefix)}
	if r.Close {
		s.remove(id)
		return nil, nil
	}
	if s.jobs[id] == nil {
		if err := s.start(id, r); err != nil {
			return nil, err
		}
	}
	return s.jobs[id].serve(prefix, r)
}

// start begins the job of r. mu must be held.
func (s *Server) start(id jobID, r request) error {
	if s.jobs == nil || r.Offset > 0 || r.FirstKey > 0 {
		return fmt.Errorf("%w: the node has restarted, or the snapshot has paused for too long", events.ErrRefused)
	}
	if err := s.checkTicket(id.prefix, r); err != nil {
		return err
	}
	if len(s.jobs) >= maxJobs && !s.removeIdlest() {
		return fmt.Errorf("%w: the node is reading history for %d other snapshots", events.ErrBusy, maxJobs)
	}

	j := newJob(r.AllKeys)
	s.jobs[id] = j
	s.running.Go(func() {
		out := gob.NewEncoder(j)
		end, err := s.run(j, id.prefix, r, out)
		end.End = true
		if err != nil {
			end.Error = err.Error()
		}
		_ = out.Encode(end) // it fails only if the job is over

		// The client has yet to fetch the end of the stream.
		<-j.ctx.Done()
		s.mu.Lock()
		defer s.mu.Unlock()
		if s.jobs[id] == j {
			s.remove(id)
		}
	})
	return nil
}

// checkTicket returns an error unless r may read the history of its time.
func (s *Server) checkTicket(prefix string, r request) error {
	age := r.Time - r.Ticket.Begun
	switch {
	case r.Step == stepBegin:
		return nil
	case !hmac.Equal(r.Ticket.Signature, s.issue(prefix, r.Ticket.Begun).Signature):
		return fmt.Errorf("%w: the node has restarted, or has not issued this ticket", events.ErrRefused)
	case age < 0 || age > maxTicketAge.Milliseconds():
		return fmt.Errorf("%w: a snapshot may read only the first %v after its start", events.ErrPermission, maxTicketAge)
	}
	return nil
}

func (s *Server) issue(prefix string, begun int64) ticket {
	mac := hmac.New(sha256.New, []byte(s.secret))
	fmt.Fprintf(mac, "%d %s", begun, prefix)
	return ticket{begun, mac.Sum(nil)}
}

// remove ends a job, if it exists. mu must be held.
func (s *Server) remove(id jobID) {
	if j := s.jobs[id]; j != nil {
		j.end()
		delete(s.jobs, id)
	}
}

// removeIdlest ends the job that has had no request for longest, unless that is less than minIdle. mu must be held.
func (s *Server) removeIdlest() bool {
	var idlest jobID
	longest := time.Duration(0)
	for id, j := range s.jobs {
		if idle := j.idleFor(); idle > longest {
			idlest = id
			longest = idle
		}
	}

	if longest < minIdle {
		return false
	}
	s.remove(idlest)
	return true
}

// Close ends all jobs, and waits for them.
func (s *Server) Close() {
	s.mu.Lock()
	for id := range s.jobs {
		s.remove(id)
	}
	s.jobs = nil
	s.mu.Unlock()

	s.running.Wait()
}

// run executes the step of r. It writes the elements, except for the last one, which it returns.
func (s *Server) run(j *job, prefix string, r request, out *gob.Encoder) (element, error) {
	h, err := s.open(j.ctx, []byte(prefix))
	if err != nil {
		return element{}, err
	}

	switch at := time.UnixMilli(r.Time); r.Step {
	case stepBegin:
		now, err := h.Begin(j.ctx)
		if err != nil {
			return element{}, err
		}
		return element{Time: now.UnixMilli(), Ticket: s.issue(prefix, now.UnixMilli())}, nil
	case stepTouched:
		now, err := writeTouched(j.ctx, h, at, out)
		return element{Time: now.UnixMilli()}, err
	case stepPast:
		return element{}, writePast(j, h, at, out)
	}
	return element{}, fmt.Errorf("%w: a snapshot has no step %.32q", events.ErrBadRequest, r.Step)
}

func writeTouched(ctx context.Context, h History, since time.Time, out *gob.Encoder) (time.Time, error) {
	// This only saves bytes, so it may forget. Each write is reported by several nodes, and a busy key often.
	const maxRemembered = 10_000
	written := map[string]bool{}

	var writeErr error
	now, err := h.Touched(ctx, since, func(key []byte) {
		if written[string(key)] || writeErr != nil {
			return
		}
		if len(written) == maxRemembered {
			clear(written)
		}
		written[string(key)] = true
		writeErr = out.Encode(element{Key: key})
	})
	return now, errors.Join(err, writeErr)
}

func writePast(j *job, h History, at time.Time, out *gob.Encoder) error {
	// Without keys, the history would yield all.
	keys, err := j.awaitKeys()
	if err != nil || len(keys) == 0 {
		return err
	}

	for r, err := range h.Past(j.ctx, at, keys) {
		if err == nil {
			err = out.Encode(element{Key: r.Key, Value: r.Value, Version: r.Version, Expires: r.Expires})
		}
		if err != nil {
			return err
		}
	}
	return nil
}
