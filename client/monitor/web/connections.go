package web

import (
	"context"
	"crypto/tls"
	"net"
	"net/http"
	"sync"
	"sync/atomic"
	"time"
)

// connections tracks and limits the connections of a server.
//
// Health checks must get through even at the limit, but the server cannot recognize one until it has read the request.
// So it admits the new connection, and evicts (closes) the connection that has kept it waiting longest.
//
// A connection is busy while the server works on its request instead of waiting for the client. Busy connections are
// never evicted. Ordinary requests cannot make all connections busy; see [connection.markBusy].
type connections struct {
	limit int

	mu      sync.Mutex // guards the fields below
	open    map[net.Conn]*connection
	busy    int
	closing bool
}

// connection is the state of one connection, guarded by all.mu.
type connection struct {
	all         *connections
	since       time.Time // when the state last changed
	used        bool      // the client has sent a request
	busy        bool      // the server is working on a request, not waiting for the client
	holdsMemory bool      // memory is held while the server waits for the client

	responding *atomic.Bool // see [wireConn]

	local, remote net.Addr
	admitted      atomic.Bool // see [Server.checkOwner]
}

const (
	maxConns      = 1024
	minConns      = 8
	filesShare    = 8 // connections may use 1/filesShare of the open file limit
	reservedShare = 8 // 1/reservedShare of the connections is reserved for health checks and metrics
)

// newConnections returns a limit that suits a process which may open the given number of files.
func newConnections(files uint64) *connections {
	limit := min(maxConns, max(minConns, files/filesShare))
	return &connections{limit: int(limit), open: map[net.Conn]*connection{}}
}

// abort closes a connection immediately. It bypasses TLS, whose closing alert would block if the client is not reading.
func abort(conn net.Conn) {
	if encrypted, ok := conn.(*tls.Conn); ok {
		conn = encrypted.NetConn()
	}
	_ = conn.Close()
}

type connectionKey struct{}

// register registers a new connection and adds it to the context. A rejected connection is closed but registered too,
// because the server may still look it up.
func (c *connections) register(ctx context.Context, conn net.Conn) context.Context {
	c.mu.Lock()
	defer c.mu.Unlock()
	full := len(c.open) >= c.limit && !c.evictLocked()
	if full || c.closing {
		abort(conn)
	}

	known := &connection{all: c, since: time.Now(), responding: new(atomic.Bool),
		local: conn.LocalAddr(), remote: conn.RemoteAddr()}
	if wire, ok := conn.(wireConn); ok {
		known.responding = wire.responding
	}
	c.open[conn] = known
	return context.WithValue(ctx, connectionKey{}, known)
}

func connectionOf(r *http.Request) *connection {
	c, _ := r.Context().Value(connectionKey{}).(*connection)
	return c
}

// stateChanged is the [http.Server.ConnState] hook.
func (c *connections) stateChanged(conn net.Conn, state http.ConnState) {
	c.mu.Lock()
	defer c.mu.Unlock()
	known := c.open[conn]
	switch {
	case known == nil: // evicted
	case state == http.StateClosed, state == http.StateHijacked:
		delete(c.open, conn)
	case state == http.StateActive, state == http.StateIdle:
		known.used = true
		known.since = time.Now()
		known.responding.Store(false) // the server is reading or waiting for a request
	}
}

// evictLocked closes the connection that has kept the server waiting longest. It reports false if all are busy. The
// caller holds mu.
func (c *connections) evictLocked() bool {
	var oldest net.Conn
	for conn, known := range c.open {
		if !known.busy && (oldest == nil || known.since.Before(c.open[oldest].since)) {
			oldest = conn
		}
	}
	if oldest == nil {
		return false
	}
	abort(oldest)
	delete(c.open, oldest)
	return true
}

// evict closes a connection to free a file descriptor.
func (c *connections) evict() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.evictLocked()
}

// close rejects new connections and closes those that have sent no request. Browsers open such connections in advance,
// and [http.Server.Shutdown] would wait for them.
func (c *connections) close() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.closing = true
	for conn, known := range c.open {
		if !known.used {
			abort(conn)
		}
	}
}

// markBusy marks c as busy. It returns false instead if only the reserved share of the connections is left. Health
// checks and metrics set always, which skips that test.
func (c *connection) markBusy(always bool) bool {
	c.all.mu.Lock()
	defer c.all.mu.Unlock()
	maxBusy := c.all.limit - max(1, c.all.limit/reservedShare)
	if !always && c.all.busy >= maxBusy {
		return false
	}

	if !c.busy {
		c.busy = true
		c.holdsMemory = false
		c.all.busy++
	}
	return true
}

// markIdle records that the server is waiting for the client.
func (c *connection) markIdle() { c.wait(false) }

// markProgress records progress of a transfer that holds memory, and that the server is waiting for the client again.
func (c *connection) markProgress() { c.wait(true) }

// wait records that the server waits for the client from now on, and whether it holds memory meanwhile.
func (c *connection) wait(holds bool) {
	c.all.mu.Lock()
	defer c.all.mu.Unlock()
	if c.busy {
		c.all.busy--
	}
	c.busy = false
	c.holdsMemory = holds
	c.since = time.Now()
}

// maxStall is how long a transfer may stall while other requests are waiting for memory.
const maxStall = time.Second

// evictStalled closes the stalled connections that hold memory.
func (c *connections) evictStalled() {
	c.mu.Lock()
	defer c.mu.Unlock()
	for conn, known := range c.open {
		if known.holdsMemory && time.Since(known.since) > maxStall {
			abort(conn)
			delete(c.open, conn)
		}
	}
}
