package tcp

import (
	"errors"
	"net"
	"slices"

	"dht/nodes/coordinator"
)

// Peer is another node, for whoever else asks nodes.
func (s *Server) Peer(name string) coordinator.Peer { return s.peer(name) }

// peer is the node called name, which is another one.
func (s *Server) peer(name string) *peer {
	s.peersMu.Lock()
	defer s.peersMu.Unlock()
	p := s.peers[name]
	if p == nil {
		p = newPeer(s, name)
		s.peers[name] = p
	}
	return p
}

// maxSaid bounds the addresses of nodes that nobody has to know.
const maxSaid = 256

// locate notes where a node says that it is reached, and from where it has begun a connection. It may be about to
// join, by a map that this one has yet to follow.
func (s *Server) locate(name, addr string, from net.Addr) {
	host, _, unknown := net.SplitHostPort(from.String())
	_, port, err := net.SplitHostPort(addr)
	if err != nil || unknown != nil { // it is not reached over TCP
		return
	}
	s.peersMu.Lock()
	defer s.peersMu.Unlock()
	if len(s.said) >= maxSaid {
		clear(s.said)
	}
	s.said[name] = advertisedAddr{addr, net.JoinHostPort(host, port)}
}

// advertisedAddr is where a node is reached: as it says, and by the address from which it was heard. That one is right where the
// node's has changed while it runs.
type advertisedAddr struct{ addr, seen string }

// address is where a node says that it is reached. What it said when it was asked itself counts
// more than what anybody may say.
func (s *Server) address(name string) string {
	if addr := s.node.Members().Addresses(name).TCP; addr != "" {
		return addr
	}
	s.peersMu.Lock()
	defer s.peersMu.Unlock()
	return s.said[name].addr
}

// seen is where a node may be reached that is not where it says.
func (s *Server) seen(name string) string {
	s.peersMu.Lock()
	defer s.peersMu.Unlock()
	return s.said[name].seen
}

// others are all nodes that may be asked but this one: those of the map in force first.
func (s *Server) others() []string {
	return slices.DeleteFunc(s.node.Members().View().Names(), func(name string) bool { return name == s.node.Name })
}

var errLeft = errors.New("it has left the cluster")

// forget lets go of nodes that have left the cluster, and hold no record any more.
func (s *Server) forget() {
	names := s.others()
	var left []*peer
	s.peersMu.Lock()
	for name, p := range s.peers {
		if !slices.Contains(names, name) {
			left = append(left, p)
			delete(s.peers, name)
		}
	}
	s.peersMu.Unlock()
	for _, p := range left {
		p.hangUp(errLeft)
	}
}
