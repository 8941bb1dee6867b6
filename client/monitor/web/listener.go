package web

import (
	"errors"
	"log/slog"
	"net"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"golang.org/x/time/rate"
)

const acceptRetryDelay = 50 * time.Millisecond

// listener keeps accepting when the process runs out of file descriptors. It evicts (closes) the connection that has
// kept the server waiting longest, and logs a warning at most once a minute.
type listener struct {
	net.Listener
	evict func()
	log   *slog.Logger
	done  chan struct{}
	once  sync.Once

	logging  rate.Sometimes
	failures int // since the last warning; only Accept uses it
}

// Accept returns the next connection. It wraps it in a [wireConn], which turns the errors of net/http into JSON.
func (l *listener) Accept() (net.Conn, error) {
	for {
		conn, err := l.Listener.Accept()
		if tcp, ok := conn.(*net.TCPConn); ok {
			return wireConn{tcp, new(atomic.Bool)}, nil
		}
		if !errors.Is(err, syscall.EMFILE) && !errors.Is(err, syscall.ENFILE) {
			return conn, err
		}

		l.warn(err)
		l.evict()
		select {
		case <-time.After(acceptRetryDelay):
		case <-l.done:
		}
	}
}

func (l *listener) warn(err error) {
	l.failures++
	l.logging.Do(func() {
		l.log.Warn("cannot accept HTTP connections: out of files; raise ulimit -n", "err", err, "times", l.failures)
		l.failures = 0
	})
}

func (l *listener) Close() error {
	l.once.Do(func() { close(l.done) })
	return l.Listener.Close()
}
