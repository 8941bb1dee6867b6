package app

import (
	"fmt"
	"io"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"
	"time"
)

// faultyOutput blocks until it is resumed, and then fails a number of writes.
type faultyOutput struct {
	resume   chan struct{}
	failures int
	text     strings.Builder
}

func (o *faultyOutput) Write(p []byte) (int, error) {
	<-o.resume
	if o.failures > 0 {
		o.failures--
		return 0, syscall.EPIPE
	}
	return o.text.Write(p)
}

func reportDrops(w io.Writer, n int) { fmt.Fprintf(w, "dropped=%d ", n) }

func TestLogQueue_DropsOldestLinesWhileBlocked(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		out := &faultyOutput{resume: make(chan struct{})}
		q := newLogQueue(out, reportDrops)
		for i := range 10 {
			fmt.Fprintf(q, "%-*d", maxQueuedBytes/4, i)
			synctest.Wait()
		}
		close(out.resume)
		q.close()
		const want = "0 dropped=5 6 7 8 9"
		if got := strings.Join(strings.Fields(out.text.String()), " "); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	})
}

func TestLogQueue_CountsFailedWrites(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		out := &faultyOutput{resume: make(chan struct{}), failures: 2}
		close(out.resume)
		q := newLogQueue(out, reportDrops)
		for i := range 4 {
			fmt.Fprintf(q, "%d ", i)
		}
		q.close()
		const want = "dropped=2 2 3 "
		if got := out.text.String(); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	})
}

func TestLogQueue_BlockedReaderDoesNotPreventExit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		out := &faultyOutput{resume: make(chan struct{})}
		defer close(out.resume)
		q := newLogQueue(out, reportDrops)
		fmt.Fprintln(q, "shutting down")
		start := time.Now()
		q.close()
		if took := time.Since(start); took != flushTimeout {
			t.Errorf("close took %v, want %v", took, flushTimeout)
		}
	})
}
