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

// short has no files for the first few connections.
type short struct {
	net.Listener
	left int
}

var errDone = errors.New("done")

func (s *short) Accept() (net.Conn, error) {
	if s.left--; s.left >= 0 {
		return nil, fmt.Errorf("accept: %w", syscall.EMFILE)
	}
	return nil, errDone
}

// Without files the server makes room and goes on, and says so once.
func TestListener_OutOfFiles(t *testing.T) {
	t.Parallel()
	var log bytes.Buffer
	spared := 0
	l := &listener{Listener: &short{left: 3}, evict: func() { spared++ }, log: slog.New(slog.NewTextHandler(&log, nil)),
		done: make(chan struct{}), logging: rate.Sometimes{Interval: time.Minute}}
	if _, err := l.Accept(); !errors.Is(err, errDone) {
		t.Errorf("%v", err)
	}
	if spared != 3 || strings.Count(log.String(), "\n") != 1 || !strings.Contains(log.String(), "out of files") {
		t.Errorf("it made room %d times, and says %q", spared, log.String())
	}
	l.logging = rate.Sometimes{} // as after its interval
	l.warn(syscall.EMFILE)
	if !strings.Contains(log.String(), "times=3") {
		t.Errorf("a minute later it says %q", log.String())
	}
}

// Where there are few files there are few connections, and of them some are for
// health and metrics alone.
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
			t.Errorf("of %d connections %d may be at work, want %d", c.limit, admitted, want)
		}
		if !(&connection{all: c}).markBusy(true) {
			t.Errorf("of %d connections none is left for health", c.limit)
		}
	}
}
