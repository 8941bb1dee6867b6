package app

import (
	"bytes"
	"io"
	"os"
	"os/signal"
	"sync"
	"syscall"
	"time"
)

const (
	// maxQueuedBytes limits the output that waits for a slow reader.
	maxQueuedBytes = 1 << 20
	// flushTimeout is how long an exiting process waits for that reader.
	flushTimeout = 2 * time.Second
)

// DropReporter writes a line to w which says that n lines were dropped.
type DropReporter func(w io.Writer, n int)

// QueueStderr makes a long-running command independent of the reader of its stderr. From now on, writes to a.Err never
// block, and a closed pipe does not end the process. [App.FlushStderr] must be called before the process exits.
func (a *App) QueueStderr(report DropReporter) {
	catchBrokenPipe()
	a.stderrQueue = newLogQueue(a.logOutput(), report)
	a.Err = a.Err.WithWriter(a.stderrQueue)
}

// catchBrokenPipe turns SIGPIPE into a write error. It catches the signal, because child processes would inherit a
// signal that is ignored.
var catchBrokenPipe = sync.OnceFunc(func() { signal.Notify(make(chan os.Signal, 1), syscall.SIGPIPE) })

// FlushStderr writes what [App.QueueStderr] has queued. It gives up if the reader is blocked.
func (a *App) FlushStderr() {
	if a.stderrQueue != nil {
		a.stderrQueue.close()
	}
}

// logQueue is a writer that never blocks or fails. It treats each write as a line. When it is full it drops the oldest
// lines, so that the reason for an exit is kept, and it reports their number in their place.
type logQueue struct {
	out     io.Writer
	report  DropReporter
	drained chan struct{} // closed when drain has returned

	mu      sync.Mutex // guards the fields below
	changed sync.Cond
	lines   [][]byte
	size    int // the bytes in lines
	dropped int // how many lines were dropped before lines[0]
	closed  bool
}

func newLogQueue(out io.Writer, report DropReporter) *logQueue {
	q := &logQueue{out: out, report: report, drained: make(chan struct{})}
	q.changed.L = &q.mu
	go q.drain()
	return q
}

func (q *logQueue) Write(line []byte) (int, error) {
	q.mu.Lock()
	defer q.mu.Unlock()
	for len(q.lines) > 0 && q.size+len(line) > maxQueuedBytes {
		q.pop()
		q.dropped++
	}

	q.lines = append(q.lines, bytes.Clone(line))
	q.size += len(line)
	q.changed.Signal()
	return len(line), nil
}

// pop removes the oldest line. The caller holds mu.
func (q *logQueue) pop() []byte {
	line := q.lines[0]
	q.lines[0] = nil
	q.lines = q.lines[1:]
	q.size -= len(line)
	return line
}

// next waits for a line, and also returns how many were dropped before it. ok is false once the queue is closed and
// empty.
func (q *logQueue) next() (line []byte, dropped int, ok bool) {
	q.mu.Lock()
	defer q.mu.Unlock()
	for len(q.lines) == 0 {
		if q.closed {
			return nil, 0, false
		}
		q.changed.Wait()
	}
	dropped = q.dropped
	q.dropped = 0
	return q.pop(), dropped, true
}

// drain writes the lines to the output. A line that cannot be written counts as dropped, and drain goes on, because the
// output may recover: a full disk may get space, and a named pipe a new reader.
func (q *logQueue) drain() {
	defer close(q.drained)
	unreported := 0 // dropped lines that the output has not been told of
	for {
		line, dropped, ok := q.next()
		if !ok {
			return
		}

		unreported += dropped
		var text bytes.Buffer
		if unreported > 0 {
			q.report(&text, unreported)
		}
		text.Write(line)

		if _, err := text.WriteTo(q.out); err != nil {
			unreported++
		} else {
			unreported = 0
		}
	}
}

// close waits for drain, at most for flushTimeout: a write to a blocked stderr cannot be interrupted.
func (q *logQueue) close() {
	q.mu.Lock()
	q.closed = true
	q.changed.Signal()
	q.mu.Unlock()

	select {
	case <-q.drained:
	case <-time.After(flushTimeout):
	}
}
