// Package network is for tests: the way to a TCP address, slow, or still all at once. It imports nothing of ours.
package network

import (
	"io"
	"net"
	"sync"
	"testing"
	"time"
)

// Way leads to an address. What goes there is carried at once, what comes from there at most so many bytes a second.
type Way struct {
	to        string
	perSecond int // 0: any number
	listener  net.Listener

	mu    sync.Mutex // guards what follows
	conns []net.Conn
	cut   int // of these, the first ones carry nothing any more
}

// Open opens a way that lasts as long as the test.
func Open(t testing.TB, to string, perSecond int) *Way {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	w := &Way{to: to, perSecond: perSecond, listener: l}
	var carriers sync.WaitGroup
	carriers.Go(func() { w.accept(&carriers) })
	t.Cleanup(func() {
		l.Close()
		w.mu.Lock()
		for _, conn := range w.conns {
			conn.Close()
		}
		w.mu.Unlock()
		carriers.Wait()
	})
	return w
}

// Addr is where to dial instead.
func (w *Way) Addr() string { return w.listener.Addr().String() }

// Cut has all connections so far carry nothing any more, without a word to their ends. Later ones do.
func (w *Way) Cut() {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.cut = len(w.conns)
}

func (w *Way) accept(carriers *sync.WaitGroup) {
	for {
		near, err := w.listener.Accept()
		if err != nil {
			return
		}
		far, err := net.Dial("tcp", w.to)
		if err != nil { // it has not started yet
			near.Close()
			continue
		}
		w.mu.Lock()
		w.conns = append(w.conns, near, far)
		n := len(w.conns)
		w.mu.Unlock()
		carriers.Go(func() { w.carry(n, far, near, 0) })
		carriers.Go(func() { w.carry(n, near, far, w.perSecond) })
	}
}

// carry brings what comes from one end to the other.
func (w *Way) carry(n int, to, from net.Conn, perSecond int) {
	part := make([]byte, 64<<10)
	for {
		size, err := from.Read(part)
		begun := time.Now()
		w.mu.Lock()
		cut := n <= w.cut
		w.mu.Unlock()
		if cut {
			_, _ = io.Copy(io.Discard, from)
			return
		}
		if err == nil {
			_, err = to.Write(part[:size])
		}
		if err != nil {
			to.Close()
			from.Close()
			return
		}
		if perSecond > 0 {
			time.Sleep(time.Duration(size)*time.Second/time.Duration(perSecond) - time.Since(begun))
		}
	}
}
