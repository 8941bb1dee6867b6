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
// A new connection may carry a health check, which is unknown until its request is read. So at the limit, the
// connection that has kept the server waiting longest is evicted. Busy connections are never evicted, and ordinary
// requests cannot make all connections busy.
type connections struct {
	most int

	mu      sync.Mutex // guards the fields below
	open    map[net.Conn]*connection
	atWork  int
	closing bool
}

// connection is the state of one connection, guarded by all.mu.
type connection struct {
	all   *connections
	since time.Time // when the state last changed
	asked bool      // the client has sent a request
	busy  bool      // the server is working on a request, not waiting for the client
	holds bool      // memory is reserved while the server waits for the client

	answers *atomic.Bool // see [wireConn]
}

const (
	maxConns   = 1024
	leastConns = 8
	filesShare = 8 // connections may use 1/filesShare of the open file limit
	spareShare = 8 // 1/spareShare of the connections is reserved for health checks and metrics
)

func newConnections(files uint64) *connections {
	most := min(maxConns, max(leastConns, files/filesShare))
	return &connections{most: int(most), open: map[net.Conn]*connection{}}
}

// cut closes a connection immediately. It bypasses TLS, whose closing alert would block if the client is not reading.
func cut(conn net.Conn) {
	if encrypted, ok := conn.(*tls.Conn); ok {
		conn = encrypted.NetConn()
	}
	_ = conn.Close()
}

type connectionKey struct{}

// enter registers a new connection and adds it to the context. A rejected connection is closed but registered too,
// because the server may still look it up.
func (c *connections) enter(ctx context.Context, conn net.Conn) context.Context {
	c.mu.Lock()
	defer c.mu.Unlock()
	if len(c.open) >= c.most && !c.makeRoom() || c.closing {
		cut(conn)
	}
	known := &connection{all: c, since: time.Now(), answers: new(atomic.Bool)}
	if wire, ok := conn.(wireConn); ok {
		known.answers = wire.answers
	}
	c.open[conn] = known
	return context.WithValue(ctx, connectionKey{}, known)
}

func connectionOf(r *http.Request) *connection {
	c, _ := r.Context().Value(connectionKey{}).(*connection)
	return c
}

// watch is the [http.Server.ConnState] hook.
func (c *connections) watch(conn net.Conn, state http.ConnState) {
	c.mu.Lock()
	defer c.mu.Unlock()
	known := c.open[conn]
	switch {
	case known == nil: // evicted
	case state == http.StateClosed, state == http.StateHijacked:
		delete(c.open, conn)
	case state == http.StateActive, state == http.StateIdle:
		known.asked, known.since = true, time.Now()
		known.answers.Store(false) // the server is reading or waiting for a request
	}
}

// makeRoom closes the connection that has kept the server waiting longest. The caller holds mu.
func (c *connections) makeRoom() bool {
	var oldest net.Conn
	for conn, known := range c.open {
		if !known.busy && (oldest == nil || known.since.Before(c.open[oldest].since)) {
			oldest = conn
		}
	}
	if oldest == nil {
		return false
	}
	cut(oldest)
	delete(c.open, oldest)
	return true
}

// spare evicts a connection to free a file descriptor.
func (c *connections) spare() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.makeRoom()
}

// close rejects new connections and closes those that have sent no request. Browsers open such connections in advance,
// and [http.Server.Shutdown] would wait for them.
func (c *connections) close() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.closing = true
	for conn, known := range c.open {
		if !known.asked {
			cut(conn)
		}
	}
}

// work marks c as busy. It returns false if too many connections are busy, unless always is set.
func (c *connection) work(always bool) bool {
	c.all.mu.Lock()
	defer c.all.mu.Unlock()
	room := c.all.most - max(1, c.all.most/spareShare)
	if !always && c.all.atWork >= room {
		return false
	}
	if !c.busy {
		c.busy, c.holds = true, false
		c.all.atWork++
	}
	return true
}

// rest records that the server is waiting for the client.
func (c *connection) rest() { c.wait(false) }

// moves records progress of a transfer that holds memory, and that the server is waiting for the client again.
func (c *connection) moves() { c.wait(true) }

func (c *connection) wait(holds bool) {
	c.all.mu.Lock()
	defer c.all.mu.Unlock()
	if c.busy {
		c.all.atWork--
	}
	c.busy, c.holds, c.since = false, holds, time.Now()
}

// stalledFor is how long a transfer may stall while other requests are waiting for memory.
const stalledFor = time.Second

// relieve closes the stalled connections that hold memory.
func (c *connections) relieve() {
	c.mu.Lock()
	defer c.mu.Unlock()
	for conn, known := range c.open {
		if known.holds && time.Since(known.since) > stalledFor {
			cut(conn)
			delete(c.open, conn)
		}
	}
}
