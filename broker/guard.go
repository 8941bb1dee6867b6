package broker

import (
	"errors"
	"fmt"
	"net"
	"runtime"
	"strings"
	"sync"

	"github.com/nats-io/nats-server/v2/server"

	"dht/events/sameuser"
)

// gate applies [Options.Guard] to clients, routes and leaves.
type gate struct {
	guard  *sameuser.Guard
	hub    string // see [Options.Hub]
	server *server.Server

	// admitted has the IDs of connections. A reload checks each again, and must not drop the unread messages of a
	// client that has closed its socket since.
	admitted sync.Map
}

// Check reports whether a connection may be used.
func (g *gate) Check(c server.ClientAuthentication) bool {
	id := c.GetID()
	if _, known := g.admitted.Load(id); known {
		return true
	}

	client := c.RemoteAddress()
	if client == nil { // the server has closed the connection
		return false
	}
	listener := g.listenerOf(c)
	if err := g.guard.Check(listener, client); err != nil {
		if isWorthReporting(c, err) {
			g.guard.Report(listener, client, err)
		}
		return false
	}

	// The server does not report the end of a connection, but then frees its options.
	g.admitted.Store(id, nil)
	admitted := &g.admitted
	runtime.AddCleanup(c.GetOpts(), func(id uint64) { admitted.Delete(id) }, id)
	return true
}

// isWorthReporting reports whether a refusal may have cost c something. Servers close duplicate routes at every start,
// and a client library, which names its language, publishes nothing before the server has answered it.
func isWorthReporting(c server.ClientAuthentication, err error) bool {
	if c.Kind() != server.CLIENT {
		return errors.Is(err, sameuser.ErrOtherUser)
	}
	return c.GetOpts().Lang == "" || !errors.Is(err, sameuser.ErrClosed)
}

// listenerOf returns the address that c has connected to, or one that no client has. It must be exact, because two
// users can connect from the same port to different listeners. The server shows it only in the connection's name, such
// as "127.0.0.1:50000 - wid:7".
func (g *gate) listenerOf(c server.ClientAuthentication) net.Addr {
	hub, overWebSocket := strings.CutPrefix(g.hub, "ws://")
	name := fmt.Sprint(c)
	is := func(kind string) bool { return strings.HasSuffix(name, fmt.Sprintf(" - %s:%d", kind, c.GetID())) }

	var addr *net.TCPAddr
	switch isLeaf := is("lid") && !overWebSocket; {
	case is("cid"):
		addr, _ = g.server.Addr().(*net.TCPAddr)
	case is("rid"):
		addr = g.server.ClusterAddr()
	case isLeaf, is("lid_ws"), is("wid"):
		addr, _ = net.ResolveTCPAddr("tcp", hub) // as the listener has resolved it
	}
	return addr
}
