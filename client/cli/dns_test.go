package cli

import (
	"net"
	"strings"
	"sync"
	"testing"

	"dht/client/cli/internal/app"
)

// TestUseDNS points --dns at a server that resolves every name to one address.
func TestUseDNS(t *testing.T) {
	server, err := net.ListenPacket("udp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	var answering sync.WaitGroup
	answering.Go(func() { answerDNS(server) })
	before := net.DefaultResolver
	t.Cleanup(func() {
		net.DefaultResolver = before
		server.Close()
		answering.Wait()
	})
	var out, errs strings.Builder
	if Run(t.Context(), []string{"rules", "--dns", server.LocalAddr().String()}, nil, &out, &errs) != app.ExitOK {
		t.Fatal(errs.String())
	}
	addrs, err := net.LookupHost("node.dht.example")
	if err != nil || len(addrs) != 1 || addrs[0] != "192.0.2.7" {
		t.Errorf("resolved to %v, %v; want 192.0.2.7", addrs, err)
	}
}

// answerDNS answers A queries with 192.0.2.7 and other queries with no records, until the server is closed.
func answerDNS(server net.PacketConn) {
	buffer := make([]byte, 1500)
	for {
		n, from, err := server.ReadFrom(buffer)
		if err != nil {
			return
		}
		end := 12 // of the header; the question's name follows, in labels that begin with their length
		for end < n && buffer[end] != 0 {
			end += 1 + int(buffer[end])
		}
		end += 5
		reply := append([]byte{}, buffer[:end]...)
		copy(reply[2:], []byte{0x81, 0x80, 0, 1, 0, 0, 0, 0, 0, 0}) // an answer; one question, no records
		if reply[end-3] == 1 {                                      // type A
			reply[7] = 1
			reply = append(reply, 0xc0, 12, 0, 1, 0, 1, 0, 0, 0, 60, 0, 4, 192, 0, 2, 7)
		}
		_, _ = server.WriteTo(reply, from)
	}
}
