// Package network simulates a slow or broken link in tests. It forwards TCP connections to a server, and limits the
// rate of the data that the server sends. It can also stall all data without closing the connections.
package network

import (
	"io"
	"math"
	"net"
	"sync"
	"testing"
	"time"
)

// Link is a proxy for one address. It forwards data to that address at once, and limits the rate of the data that comes
// back.
type Link struct {
	to        string
	perSecond int // bytes; 0 is unlimited
	listener  net.Listener

	mu     sync.Mutex // guards what follows
	conns  []net.Conn
	cut    int       // how many of conns, from the first, drop their data
	resume time.Time // when a pause ends
}

// Open opens a link that lasts as long as the test.
func Open(t testing.TB, to string, perSecond int) *Link {
	t.Helper()
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	l := &Link{to: to, perSecond: perSecond, listener: listener}
	var carriers sync.WaitGroup
	carriers.Go(func() { l.accept(&carriers) })
	t.Cleanup(func() {
		l.Close()
		carriers.Wait()
	})
	return l
}

// Close closes all connections, and refuses new ones.
func (l *Link) Close() {
	l.listener.Close()
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, conn := range l.conns {
		conn.Close()
	}
}

// Addr returns the address to dial instead of the server's.
func (l *Link) Addr() string { return l.listener.Addr().String() }

// Cut makes all existing connections drop their data without closing them. Later connections work.
func (l *Link) Cut() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.cut = len(l.conns)
}

// Freeze is like Cut, but also stalls later connections, as a suspended server does.
func (l *Link) Freeze() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.cut = math.MaxInt
}

// Pause holds back all data for d, and then delivers it.
func (l *Link) Pause(d time.Duration) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.resume = time.Now().Add(d)
}

func (l *Link) accept(carriers *sync.WaitGroup) {
	for {
		near, err := l.listener.Accept()
		if err != nil {
			return
		}
		far, err := net.Dial("tcp", l.to)
		if err != nil { // it has not started yet
			near.Close()
			continue
		}

		l.mu.Lock()
		l.conns = append(l.conns, near, far)
		n := len(l.conns)
		l.mu.Unlock()

		carriers.Go(func() { l.carry(n, far, near, 0) })
		carriers.Go(func() { l.carry(n, near, far, l.perSecond) })
	}
}

// maxCatchUp is how much lost time a link makes up for. A busy machine would otherwise lower its rate, until the
// timeouts of the servers expire.
const maxCatchUp = time.Second

// carry copies data from one end to the other. n is the length of conns just after both ends were added, so the
// connection is cut once l.cut is at least n.
func (l *Link) carry(n int, to, from net.Conn, perSecond int) {
	part := make([]byte, 64<<10)
	var late time.Duration
	for {
		size, err := from.Read(part)
		begun := time.Now()

		l.mu.Lock()
		cut, resume := n <= l.cut, l.resume
		l.mu.Unlock()
		if cut {
			_, _ = io.Copy(io.Discard, from)
			return
		}

		time.Sleep(time.Until(resume))
		if err == nil {
			_, err = to.Write(part[:size])
		}
		if err != nil {
			to.Close()
			from.Close()
			return
		}

		if perSecond > 0 {
			due := begun.Add(time.Duration(size)*time.Second/time.Duration(perSecond) - late)
			time.Sleep(time.Until(due))
			late = min(time.Since(due), maxCatchUp)
		}
	}
}
