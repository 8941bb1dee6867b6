package queue

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"time"

	"dht/events"
	"dht/events/job"
	"dht/events/util/sleep"
)

const (
	// maxQuestionWait bounds the time for which a home may offer jobs to a worker that has gone. Each such offer delays
	// its job by offerLasts if the worker's node has died too.
	maxQuestionWait = 5 * time.Second
	// claimFor is how long a take goes on after its wait, while the jobs that it is offered cannot be claimed.
	claimFor = time.Second
	// retryClaimAfter is how long a job is passed over if its owners have failed, so that the others flow.
	retryClaimAfter = 5 * time.Second
	// retryHomeAfter is the pause after a home has failed.
	retryHomeAfter = 100 * time.Millisecond
)

// Request asks for the job that has been due for longest.
type Request struct {
	Prefix      []byte
	Lease, Wait time.Duration
	MaxBytes    int // of the job's key and value

	// Admit is called before each claim. It returns the worker's author, or an error if the worker has gone, or may
	// not take the job.
	Admit func() (events.Author, error)
}

// Result is a job that was taken, or says that none is due.
type Result struct {
	Key, Value []byte // nil without a job
	Version    events.Version
	Due, Tries int64

	// Without a job, these count the jobs that are leased or delayed, and the keys that are no jobs. They may be too low
	// for a large queue.
	Later, Ignored int
}

// Take leases a job. If the node stops meanwhile, it ends the wait early. After [events.ErrUnknown], a job may have a
// lease without a worker.
func (s *Server) Take(r Request) (Result, error) {
	deadline := time.Now().Add(r.Wait)
	q := question{Prefix: r.Prefix}
	var failure error // of a claim

	for {
		q.Wait = min(max(time.Until(deadline), 0), maxQuestionWait)
		o, err := s.ask(q)
		q.Report = nil

		author, refusal := r.Admit()
		if o.Key != nil && refusal != nil {
			s.tell(r.Prefix, &report{Key: o.Key, Offered: o.Rank.Version, Actual: o.Rank})
		}
		switch isOver := !time.Now().Before(deadline); {
		case refusal != nil:
			return Result{}, refusal
		case o.Key != nil:
		case s.ctx.Err() != nil:
			return Result{}, nil
		case isOver:
			return Result{Later: o.Later, Ignored: o.Ignored}, cmp.Or(err, failure, o.err())
		case err != nil:
			_ = sleep.For(s.ctx, retryHomeAfter) // the next round notices a stop
			continue
		default:
			continue
		}

		var taken Result
		taken, q.Report, err = s.claim(r, o, author)
		if taken.Key != nil {
			return taken, nil
		}
		failure = cmp.Or(err, failure)
		if time.Since(deadline) > claimFor {
			s.tell(r.Prefix, q.Report)
			return Result{}, cmp.Or(failure, errContended)
		}
	}
}

var errContended = fmt.Errorf("%w: other clients have changed the jobs that were due: ask again", events.ErrBusy)

// homeError is the error in an offer.
type homeError struct {
	code events.Code
	text string
}

func (e homeError) Error() string { return e.text }
func (e homeError) Unwrap() error { return e.code }

func (o *offer) err() error {
	if o.Code == "" {
		return nil
	}
	return homeError{o.Code, o.Error}
}

// ask sends q to the home of its prefix. If no other node answers as that, this one does.
func (s *Server) ask(q question) (o offer, err error) {
	begun := time.Now()
	message, _ := json.Marshal(q) // its types cannot fail
	if reply, ok := s.delegator.Ask(q.Prefix, message, s.ctx.Done()); ok && json.Unmarshal(reply, &o) == nil {
		return o, nil
	}

	q.Wait = max(q.Wait-time.Since(begun), 0)
	return s.answer(q)
}

// tell sends a report, which may be nil. If that is lost, the home only offers the job again too early or too late.
func (s *Server) tell(prefix []byte, r *report) {
	if r != nil {
		_, _ = s.ask(question{Prefix: prefix, Report: r, OnlyReport: true})
	}
}

// claim leases the job of o. Otherwise it returns what the home should know, which is nil if its watch tells it.
func (s *Server) claim(r Request, o offer, author events.Author) (Result, *report, error) {
	c := s.delegator.Coordinator
	fail := func(err error) (Result, *report, error) {
		later := rank{c.Node.ExpiryNow().Add(retryClaimAfter).UnixMilli(), o.Rank.Version}
		return Result{}, &report{Key: o.Key, Offered: o.Rank.Version, Actual: later}, err
	}

	// The user's right to the prefix must cover the key, whatever a home says.
	if !bytes.HasPrefix(o.Key, r.Prefix) {
		return fail(errors.New("the home has offered a key of another prefix"))
	}

	// The local copy saves a round trip, if it is the one that the home knows.
	current, ok := c.Guess(o.Key, events.LevelQuorum)
	if !ok || current.Version != o.Rank.Version {
		var err error
		if current, err = s.do(events.OpGet, events.Request{Key: o.Key, Route: events.RouteInner}); err != nil {
			return fail(err)
		}
	}

	now := c.Node.ExpiryNow().UnixMilli()
	head, isJob := job.Parse(current.Value)
	switch {
	case current.Status != events.StatusFound || !isJob:
		return Result{}, &report{Key: o.Key, Offered: o.Rank.Version}, nil
	case head.Due > now:
		return Result{}, &report{Key: o.Key, Offered: o.Rank.Version, Actual: rank{head.Due, current.Version}}, nil
	}

	taken := Result{Key: o.Key, Due: now + r.Lease.Milliseconds(), Tries: head.Tries + 1}
	taken.Value = head.Rewrite(current.Value, taken.Due, taken.Tries)
	if len(taken.Key)+len(taken.Value) > r.MaxBytes {
		return fail(fmt.Errorf("%w: the job %q does not fit in a reply: keep its payload in another key",
			events.ErrTooLarge, o.Key))
	}

	stored, err := s.do(events.OpUpdate, events.Request{
		Key:    o.Key,
		Value:  taken.Value,
		Update: events.UpdateSet,
		Keep:   true,
		If:     events.IfVersion,
		Before: current.Version,
		Author: author,
		Route:  events.RouteInner, // monitors show the take
	})
	switch {
	case err != nil:
		return fail(err)
	case stored.Status != events.StatusStored:
		return Result{}, nil, nil
	}
	taken.Version = stored.Version
	return taken, nil, nil
}

// do completes one request.
func (s *Server) do(op events.Op, r events.Request) (answer events.Answer, err error) {
	done := make(chan struct{})
	s.delegator.Coordinator.Do(op, r, 0, func(a events.Answer, failure error) {
		answer = a
		answer.Value = bytes.Clone(a.Value)
		err = failure
		close(done)
	})
	<-done
	return answer, err
}
