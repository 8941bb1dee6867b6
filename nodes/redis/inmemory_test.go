package redis_test

import (
	"bufio"
	"net"
	"sync"
	"testing"
	"time"

	"dht/nodes/nodetest"
	"dht/nodes/nodetest/needs"
	"dht/nodes/redis/redistest"
)

// inMemory is a listener without a socket, so it works in virtual time.
type inMemory struct {
	conns   chan net.Conn
	closed  chan struct{}
	closing sync.Once
	server  *redistest.Server // set by serveOverPipes
}

func newInMemory() *inMemory {
	return &inMemory{conns: make(chan net.Conn), closed: make(chan struct{})}
}

// serveInMemory serves linux without sockets or peers.
func serveInMemory(t *testing.T, o redistest.Options) *inMemory {
	l := newInMemory()
	serveOn(t, l, nodetest.NewCluster(t, nodetest.Three(1, 1)).Nodes["linux"], o)
	return l
}

func (l *inMemory) Accept() (net.Conn, error) {
	select {
	case conn := <-l.conns:
		return conn, nil
	case <-l.closed:
		return nil, net.ErrClosed
	}
}

func (l *inMemory) Close() error {
	l.closing.Do(func() { close(l.closed) })
	return nil
}

func (l *inMemory) Addr() net.Addr { return &net.TCPAddr{} }

func (l *inMemory) dial() (net.Conn, error) {
	here, there := net.Pipe()
	select {
	case l.conns <- there:
		return here, nil
	case <-l.closed:
		return nil, net.ErrClosed
	}
}

func (l *inMemory) connect(t *testing.T) *rawClient {
	t.Helper()
	conn, err := l.dial()
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { conn.Close() })
	_ = conn.SetDeadline(time.Now().Add(needs.Patience))
	return &rawClient{t, conn, bufio.NewReader(conn)}
}
