//go:build unix

package chaos_test

import (
	"bytes"
	"context"
	"fmt"
	"net"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
)

// kind identifies one of a node's listeners.
type kind int

const (
	tcp kind = iota
	route
	bus
	httpAPI
	ports = 4 * nodes * nodes
)

// portOf returns the port at which node from reaches a listener of node to.
func portOf(first int, k kind, from, to int) int { return first + (int(k)*nodes+from)*nodes + to }

// links are TCP proxies from each node to each other node. They rewrite the addresses that nodes tell each other, so
// that those also lead through links. They change nothing else.
type links struct {
	first int
	cuts  [nodes][nodes]atomic.Pointer[cut] // nil while a direction is open
	ctx   context.Context
	wait  sync.WaitGroup
}

// cut blocks one direction of a link.
type cut struct {
	healed chan struct{}
	loses  bool // drop the data sent meanwhile and close the connection, instead of delivering it late
}

func (l *links) open(t *testing.T, first int) {
	t.Helper()
	var cancel context.CancelFunc
	l.first = first
	l.ctx, cancel = context.WithCancel(context.Background())
	t.Cleanup(func() { cancel(); l.wait.Wait() })
	for from := range nodes {
		for to := range nodes {
			if from != to {
				l.listen(t, tcp, from, to)
				l.listen(t, route, from, to)
			}
		}
	}
}

func (l *links) listen(t *testing.T, k kind, from, to int) {
	t.Helper()
	listener, err := net.Listen("tcp", fmt.Sprint("127.0.0.1:", portOf(l.first, k, from, to)))
	if err != nil {
		t.Fatal(err)
	}
	context.AfterFunc(l.ctx, func() { _ = listener.Close() })
	l.wait.Go(func() {
		for {
			conn, err := listener.Accept()
			if err != nil {
				return
			}
			l.wait.Go(func() { l.connect(conn, k, from, to) })
		}
	})
}

// connect proxies a connection to its destination node.
func (l *links) connect(conn net.Conn, k kind, from, to int) {
	defer conn.Close()
	defer context.AfterFunc(l.ctx, func() { _ = conn.Close() })()
	if !l.passes(from, to) {
		return
	}
	dst, err := net.Dial("tcp", fmt.Sprint("127.0.0.1:", portOf(l.first, k, to, to)))
	if err != nil {
		return
	}
	defer dst.Close()
	defer context.AfterFunc(l.ctx, func() { _ = dst.Close() })()
	var back sync.WaitGroup
	back.Go(func() { l.forward(conn, dst, to, from) })
	l.forward(dst, conn, from, to)
	back.Wait()
}

// forward copies data from node from to node to, and closes both connections at the end.
func (l *links) forward(dst, src net.Conn, from, to int) {
	defer dst.Close()
	defer src.Close()
	buf := make([]byte, 64<<10)
	for {
		n, err := src.Read(buf)
		if !l.passes(from, to) {
			return
		}
		if _, writeErr := dst.Write(l.rewrite(buf[:n], to)); err != nil || writeErr != nil {
			return
		}
	}
}

// passes waits while a direction is cut, and reports whether the data sent meanwhile is delivered.
func (l *links) passes(from, to int) bool {
	c := l.cuts[from][to].Load()
	if c == nil {
		return l.ctx.Err() == nil
	}
	select {
	case <-c.healed:
		return !c.loses
	case <-l.ctx.Done():
		return false
	}
}

// cut blocks one direction until heal is called.
func (l *links) cut(from, to int, loses bool) (heal func()) {
	c := &cut{make(chan struct{}), loses}
	l.cuts[from][to].Store(c)
	return func() {
		l.cuts[from][to].Store(nil)
		close(c.healed)
	}
}

// rewrite replaces the other nodes' addresses in text, as nodes and NATS servers format them, by those of the
// recipient's links. An address that is split across two reads is missed, which may let traffic bypass a cut. It avoids
// regular expressions, because all traffic passes here.
func (l *links) rewrite(text []byte, to int) []byte {
	const digits = 5 // all test ports have five digits
	for _, before := range []string{"127.0.0.1:", `"port":`} {
		for _, rest := range bytes.Split(text, []byte(before))[1:] {
			if len(rest) >= digits {
				l.redirect(rest[:digits], to)
			}
		}
	}
	return text
}

// redirect overwrites another node's port with that of the link to it.
func (l *links) redirect(digits []byte, to int) {
	port, err := strconv.Atoi(string(digits))
	at := port - l.first
	if k, node := kind(at/nodes/nodes), at%nodes; err == nil && at >= 0 && k <= route && node != to {
		copy(digits, strconv.Itoa(portOf(l.first, k, to, node)))
	}
}
