package cli_test

import (
	"context"
	"io"
	"net"
	"sync"

	"github.com/rogpeppe/go-internal/testscript"
)

// natsRelay forwards connections from the first port to the NATS server at the second, until the script ends. When the
// server closes a connection, the client gets the error for too long a message, and no reset. The server sends that
// error too, but closes its socket with the message unread, so that a client may see only a reset, and reconnect.
func natsRelay(ts *testscript.TestScript, _ bool, ports []string) {
	listener, err := net.Listen("tcp", "127.0.0.1:"+ports[0])
	ts.Check(err)

	ctx, cancel := context.WithCancel(context.Background())
	var relays sync.WaitGroup
	ts.Defer(func() {
		cancel()
		listener.Close()
		relays.Wait()
	})

	relays.Go(func() {
		for {
			client, err := listener.Accept()
			if err != nil {
				return
			}
			context.AfterFunc(ctx, func() { client.Close() })
			relays.Go(func() { relayNATS(client, "127.0.0.1:"+ports[1]) })
		}
	})
}

func relayNATS(client net.Conn, addr string) {
	defer client.Close()
	server, err := net.Dial("tcp", addr)
	if err != nil {
		return
	}

	var replies sync.WaitGroup
	replies.Go(func() {
		_, _ = io.Copy(client, server)
		_, _ = io.WriteString(client, "-ERR 'Maximum Payload Violation'\r\n")
	})

	_, _ = io.Copy(server, client)
	_, _ = io.Copy(io.Discard, client) // until the client closes the connection
	server.Close()
	replies.Wait()
}
