package tcp

import (
	"cmp"
	"encoding/json"
	"fmt"

	"dht/events"
	"dht/nodes/access"
	"dht/nodes/tcp/mux"
)

// hello is what this server says to the node called to.
func (s *Server) hello(to, asked string) mux.Hello {
	m := s.node.Map()
	return mux.Hello{Cluster: m.Name(), Node: s.node.Name, To: to, Map: m.ID(), Run: s.run, Asked: asked,
		Addr: s.node.Addresses.TCP}
}

// isNode returns nil if this is a connection of the node called name, or nobody can say: without TLS any
// client may claim that name.
func (s *session) isNode(name string) error {
	if s.server.TLS == nil || s.user != nil && s.user.Role == access.Node && s.user.Name == name {
		return nil
	}
	return fmt.Errorf("%w: whoever says to be node %q has not shown its certificate", events.ErrRefused, name)
}

// beginHello answers DHT HELLO MESSAGE, with which another node begins, and a client that numbers its
// requests. One that means another node hears who is here, and is served nothing else on this connection.
func (s *session) beginHello(c *call, args [][]byte) error {
	if len(args) != 1 {
		return wrongNumber("dht hello")
	}
	var theirs mux.Hello
	if err := json.Unmarshal(args[0], &theirs); err != nil {
		return fmt.Errorf("%w: the hello cannot be read: %v", events.ErrBadRequest, err)
	}
	mine := s.server.hello(theirs.Node, theirs.Asked)
	s.handshakeErr = mine.Admits(theirs)
	if isClient := theirs.Node == "" && theirs.Numbered; !isClient {
		s.handshakeErr = cmp.Or(s.handshakeErr, s.isNode(theirs.Node))
		s.peer = s.handshakeErr == nil && theirs.Run != mine.Run
	}
	if s.handshakeErr == nil && theirs.Numbered {
		mine.Numbered, s.requests = true, newRequests(s)
	}
	if s.peer {
		s.server.locate(theirs.Node, theirs.Addr, s.conn.RemoteAddr())
	}
	message, err := json.Marshal(mine)
	c.flags, c.args = flagHello, [][]byte{message}
	return err
}

// beginBeat answers DHT BEAT MESSAGE, by which two nodes hear that the other is up.
func (s *session) beginBeat(c *call, args [][]byte) error {
	if len(args) != 1 {
		return wrongNumber("dht beat")
	}
	if s.server.TLS != nil && !s.peer {
		return fmt.Errorf("%w: DHT BEAT is for other nodes, which begin with DHT HELLO", events.ErrRefused)
	}
	s.server.hearBeat(args[0])
	c.flags, c.args = flagHello, [][]byte{s.server.node.Heartbeat().Message()}
	return nil
}
