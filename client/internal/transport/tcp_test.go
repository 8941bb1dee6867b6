package transport

import (
	"context"
	"net"
	"testing"

	"dht/nodes/tcp/mux"
)

// A request that fails with its connection is sent again at once, before the goroutine of that connection returns.
func TestTCP_ReplacesAFailedConnection(t *testing.T) {
	broken := &EntryConn{Conn: mux.New()}
	tcp := &TCP{conn: broken}
	tcp.ctx, tcp.cancel = context.WithCancel(t.Context())
	tcp.cancel() // so that nothing is dialed
	if tcp.Connection(0) != broken {
		t.Fatal("a working connection is replaced")
	}

	broken.Fail(net.ErrClosed)
	if tcp.Connection(0) == broken {
		t.Error("a failed connection is used again")
	}
}
