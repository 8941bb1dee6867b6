package client_test

import (
	"fmt"
	"io"
	"net"
	"regexp"
	"sync"
	"sync/atomic"
	"testing"
)

// muter relays connections to a node. A connection gets no further replies once it has carried a key of [muter.newKey].
type muter struct {
	last atomic.Int64
	sent sync.Map // by key, the function that closes its channel
}

var mutedKey = regexp.MustCompile(`muted-\d+-`)

// newKey returns a key that mutes a connection, and a channel that is closed when it first does.
func (m *muter) newKey() (key []byte, sent <-chan struct{}) {
	key = fmt.Appendf(nil, "muted-%d-", m.last.Add(1))
	done := make(chan struct{})
	m.sent.Store(string(key), sync.OnceFunc(func() { close(done) }))
	return key, done
}

// proxy returns an address whose connections go to target until the test ends. Their clients must close them.
func (m *muter) proxy(t *testing.T, target string) net.Addr {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}

	var relays sync.WaitGroup
	t.Cleanup(func() {
		listener.Close()
		relays.Wait()
	})
	relays.Go(func() {
		for {
			conn, err := listener.Accept()
			if err != nil {
				return
			}
			relays.Go(func() { m.relay(conn, target) })
		}
	})
	return listener.Addr()
}

func (m *muter) relay(conn net.Conn, target string) {
	defer conn.Close()
	node, err := net.Dial("tcp", target)
	if err != nil {
		return
	}

	var isMuted atomic.Bool
	var replies sync.WaitGroup
	replies.Go(func() {
		_, _ = io.Copy(writerFunc(func(b []byte) (int, error) {
			if isMuted.Load() {
				return len(b), nil
			}
			return conn.Write(b)
		}), node)
	})

	_, _ = io.Copy(writerFunc(func(b []byte) (int, error) {
		if notify, ok := m.sent.Load(string(mutedKey.Find(b))); ok {
			isMuted.Store(true)
			notify.(func())()
		}
		return node.Write(b)
	}), conn)
	node.Close()
	replies.Wait()
}

type writerFunc func([]byte) (int, error)

func (f writerFunc) Write(b []byte) (int, error) { return f(b) }
