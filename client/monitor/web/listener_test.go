package web

import (
	"bytes"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"strings"
	"syscall"
	"testing"
	"time"

	"golang.org/x/time/rate"
)

// exhaustedListener fails its first few accepts with EMFILE.
type exhaustedListener struct {
	net.Listener
	left int
}

var errDone = errors.New("done")

func (s *exhaustedListener) Accept() (net.Conn, error) {
	if s.left--; s.left >= 0 {
		return nil, fmt.Errorf("accept: %w", syscall.EMFILE)
	}
	return nil, errDone
}

// When it runs out of files, the server evicts connections, keeps accepting, and logs that once.
func TestListener_OutOfFiles(t *testing.T) {
	t.Parallel()
	var log bytes.Buffer
	evictions := 0
	l := &listener{Listener: &exhaustedListener{left: 3}, evict: func() { evictions++ },
		log:  slog.New(slog.NewTextHandler(&log, nil)),
		done: make(chan struct{}), logging: rate.Sometimes{Interval: time.Minute}}
	if _, err := l.Accept(); !errors.Is(err, errDone) {
		t.Errorf("Accept returned %v, want errDone", err)
	}
	if evictions != 3 || strings.Count(log.String(), "\n") != 1 || !strings.Contains(log.String(), "out of files") {
		t.Errorf("%d evictions and the log %q, want 3 and one warning", evictions, log.String())
	}
	l.logging = rate.Sometimes{} // as if the interval had passed
	l.warn(syscall.EMFILE)
	if !strings.Contains(log.String(), "times=3") {
		t.Errorf("the later log is %q, want times=3", log.String())
	}
}

// A low file limit lowers the connection limit. Some connections are reserved for health and metrics.
func TestConnections_FewFiles(t *testing.T) {
	for files, want := range map[uint64]int{0: 8, 64: 8, 256: 32, 1 << 20: 1024, 1<<64 - 1: 1024} {
		c := newConnections(files)
		if c.limit != want {
			t.Errorf("with %d files there may be %d connections, want %d", files, c.limit, want)
		}
		admitted := 0
		for range c.limit {
			if (&connection{all: c}).markBusy(false) {
				admitted++
			}
		}
		if want := c.limit - max(1, c.limit/8); admitted != want {
			t.Errorf("of %d connections %d may be busy, want %d", c.limit, admitted, want)
		}
		if !(&connection{all: c}).markBusy(true) {
			t.Errorf("of %d connections none is left for health", c.limit)
		}
	}
}
