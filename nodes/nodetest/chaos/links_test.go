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

// kind is what somebody listens for.
type kind int

const (
	tcp kind = iota
	route
	bus
	page
	ports = 4 * nodes * nodes
)

// portOf is where node from reaches node to for something.
func portOf(first int, k kind, from, to int) int { return first + (int(k)*nodes+from)*nodes + to }

// links lead from each node to each other one, for what nodes say to each other. What
// they hear of where the others are leads through links as well: the rewriting is all that
// a link does to what it carries.
type links struct {
	first int
	cuts  [nodes][nodes]atomic.Pointer[cut] // nil where bytes pass
	over  context.Context
	wait  sync.WaitGroup
}

// cut keeps bytes from passing one way.
type cut struct {
	healed chan struct{}
	loses  bool // what was sent meanwhile, and with it the connection; else it arrives late
}

func (l *links) open(t *testing.T, first int) {
	t.Helper()
	var end context.CancelFunc
	l.first = first
	l.over, end = context.WithCancel(context.Background())
	t.Cleanup(func() { end(); l.wait.Wait() })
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
	context.AfterFunc(l.over, func() { _ = listener.Close() })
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

// connect leads a connection on to the node that it is for.
func (l *links) connect(conn net.Conn, k kind, from, to int) {
	defer conn.Close()
	defer context.AfterFunc(l.over, func() { _ = conn.Close() })()
	if !l.passes(from, to) {
		return
	}
	there, err := net.Dial("tcp", fmt.Sprint("127.0.0.1:", portOf(l.first, k, to, to)))
	if err != nil {
		return
	}
	defer there.Close()
	defer context.AfterFunc(l.over, func() { _ = there.Close() })()
	var back sync.WaitGroup
	back.Go(func() { l.carry(conn, there, to, from) })
	l.carry(there, conn, from, to)
	back.Wait()
}

// carry hands on what node from says to node to, and that it says nothing more.
func (l *links) carry(there, here net.Conn, from, to int) {
	defer there.Close()
	defer here.Close()
	room := make([]byte, 64<<10)
	for {
		n, err := here.Read(room)
		if !l.passes(from, to) {
			return
		}
		if _, failed := there.Write(l.rewrite(room[:n], to)); err != nil || failed != nil {
			return
		}
	}
}

// passes waits while a way is cut, and reports whether what was sent meanwhile arrives.
func (l *links) passes(from, to int) bool {
	c := l.cuts[from][to].Load()
	if c == nil {
		return l.over.Err() == nil
	}
	select {
	case <-c.healed:
		return !c.loses
	case <-l.over.Done():
		return false
	}
}

// cut cuts one way until heal is called.
func (l *links) cut(from, to int, loses bool) (heal func()) {
	c := &cut{make(chan struct{}), loses}
	l.cuts[from][to].Store(c)
	return func() {
		l.cuts[from][to].Store(nil)
		close(c.healed)
	}
}

// rewrite makes what a node hears of the others' addresses lead through its own links, as nodes and NATS servers write
// them. One that comes in two pieces gets through, and a cut may be less of one. All traffic passes here: a regular
// expression would take the processors from the nodes.
func (l *links) rewrite(text []byte, to int) []byte {
	const digits = 5 // of each port that a test has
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
