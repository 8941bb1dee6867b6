package resp

import (
	"errors"
	"io"
	"net"
	"runtime"
	"sync"
	"time"
)

// Pipe pipelines requests over one connection, and delivers the replies in order. Requests may be sent before
// [Pipe.Run]. A pipe that has failed cannot be reused. It is safe for concurrent use.
type Pipe struct {
	wake chan struct{} // holds a token while there is something to write
	gone chan struct{} // closed when the pipe has failed
	came time.Time     // when bytes last arrived; used only by the reader

	mu      sync.Mutex // guards what follows
	conn    net.Conn   // nil until it runs
	out     []byte     // not yet written
	waiting []waiting  // for replies, in order
	sent    int        // how many of waiting were written
	idle    bool       // the reader waits without a deadline
	err     error      // why it failed
}

// waiting is one request without a reply yet.
type waiting struct {
	done  func(Reply, error)
	until time.Time
}

// PipeError reports why no reply has arrived. Sent is set if the request may have been received.
type PipeError struct {
	Sent  bool
	Cause error
}

func (e *PipeError) Error() string { return e.Cause.Error() }
func (e *PipeError) Unwrap() error { return e.Cause }

// ErrOverdue is the cause when a reply did not come in time.
var ErrOverdue = errors.New("no answer in time")

// replyLimits returns the size limits for replies.
func replyLimits() Limits { return Limits{Args: 1, Bulk: 128 << 20, Command: 128 << 20} }

// NewPipe returns a pipe that queues until it runs.
func NewPipe() *Pipe {
	return &Pipe{wake: make(chan struct{}, 1), gone: make(chan struct{}), idle: true}
}

// Send queues a command, and reports false if the pipe has failed. done is called once, from another goroutine, with
// the reply or a *[PipeError]. It must not block, and may keep the reply. If no reply has arrived by until, the pipe
// fails. Send does not retain args.
func (p *Pipe) Send(until time.Time, done func(Reply, error), args ...[]byte) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.err != nil {
		return false
	}

	w := Writer{Buf: p.out}
	w.Command(args...)
	p.out = w.Buf
	p.waiting = append(p.waiting, waiting{done, until})

	select {
	case p.wake <- struct{}{}:
	default:
	}
	return true
}

// Run serves conn until the pipe fails. It then closes conn, completes all pending requests, and returns the cause.
func (p *Pipe) Run(conn net.Conn) error {
	p.mu.Lock()
	p.conn = conn
	failed := p.err
	p.mu.Unlock()
	if failed != nil {
		_ = conn.Close()
		return failed
	}

	var writer sync.WaitGroup
	writer.Go(p.write)
	p.Fail(p.read(NewReader(conn, replyLimits())))
	writer.Wait()
	return p.err // it is final by now
}

// maxSpare is the size of the largest buffer that is reused.
const maxSpare = 256 << 10

// writeWithin is the write timeout.
const writeWithin = 5 * time.Second

// write flushes the queued requests whenever it is woken.
func (p *Pipe) write() {
	var spare []byte
	for {
		select {
		case <-p.wake:
		case <-p.gone:
			return
		}

		runtime.Gosched() // let the callers that were just answered add their next requests
		out := p.take(spare)
		if len(out) > 0 {
			_ = p.conn.SetWriteDeadline(time.Now().Add(writeWithin))
			if _, err := p.conn.Write(out); err != nil {
				p.Fail(err)
				return
			}
		}

		spare = out
		if cap(spare) > maxSpare {
			spare = nil
		}
	}
}

// take swaps the output buffer for spare, and arms the read deadline.
func (p *Pipe) take(spare []byte) (out []byte) {
	p.mu.Lock()
	defer p.mu.Unlock()
	out = p.out
	p.out = spare[:0]
	p.sent = len(p.waiting)
	if p.idle && p.sent > 0 {
		p.idle = false
		_ = p.conn.SetReadDeadline(p.waiting[0].until)
	}
	return out
}

// read delivers replies until the connection fails.
func (p *Pipe) read(in *Reader) error {
	for {
		for {
			reply, ok, err := in.NextReply()
			if err != nil {
				return err
			}
			if !ok {
				break
			}
			if err := p.deliver(reply); err != nil {
				return err
			}
		}

		p.watch()
		if err := in.Fill(); err != nil {
			return err
		}
		p.came = time.Now()
	}
}

const (
	// stalled is how long a peer may pause while it sends. A request may be waiting behind long replies, so it is not
	// overdue until no bytes have arrived for this long.
	stalled = time.Second
	// maxLate limits how far arriving bytes can extend a deadline.
	maxLate = 30 * time.Second
)

// watch sets the read deadline to when the oldest request is overdue. Without a request it clears the deadline, and
// [Pipe.take] sets the next.
func (p *Pipe) watch() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.idle = p.sent == 0
	if p.idle {
		_ = p.conn.SetReadDeadline(time.Time{})
		return
	}
	_ = p.conn.SetReadDeadline(overdue(p.waiting[0].until, p.came))
}

// overdue returns when a reply with the deadline until times out, if bytes last arrived at came.
func overdue(until, came time.Time) time.Time {
	switch late := came.Add(stalled); {
	case late.Before(until):
		return until
	case late.Sub(until) > maxLate:
		return until.Add(maxLate)
	default:
		return late
	}
}

// deliver passes a reply to the oldest request.
func (p *Pipe) deliver(reply Reply) error {
	p.mu.Lock()
	if p.sent == 0 || len(p.waiting) == 0 {
		p.mu.Unlock()
		return errors.New("a reply without a request")
	}
	first := p.waiting[0]
	p.waiting = p.waiting[1:]
	p.sent--
	p.mu.Unlock()

	// The receiver may keep the reply, but the reader reuses its buffer.
	reply.Text = append([]byte(nil), reply.Text...)
	first.done(reply, nil)
	return nil
}

// Fail closes the connection and fails all pending requests with err. Only the first call has an effect.
func (p *Pipe) Fail(err error) {
	p.mu.Lock()
	if p.err != nil {
		p.mu.Unlock()
		return
	}

	var overdue net.Error
	switch {
	case errors.As(err, &overdue) && overdue.Timeout() && p.sent > 0:
		err = ErrOverdue
	case errors.Is(err, io.EOF):
		err = errors.New("the connection was closed")
	}

	p.err = err
	all := p.waiting
	sent := p.sent
	p.waiting = nil
	p.sent = 0
	if p.conn != nil {
		_ = p.conn.Close()
	}
	p.mu.Unlock()

	close(p.gone)
	for i, w := range all {
		w.done(Reply{}, &PipeError{i < sent, err})
	}
}
