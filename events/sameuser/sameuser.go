// Package sameuser keeps the other users of a machine out of a server that has no logins. Every user can connect to a
// loopback address, so a [Guard] looks up the client's end of each connection in the operating system.
package sameuser

import (
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/netip"
	"testing"
	"time"

	"golang.org/x/time/rate"
)

const rule = "without logins, a node serves only the user who started it: " +
	"connect as that user, set up logins with dht init, or start the node with --insecure"

var (
	// ErrOtherUser reports a client of another user.
	ErrOtherUser = errors.New("the client belongs to another user; " + rule)
	// ErrClosed reports a client whose socket is gone.
	ErrClosed = errors.New("the client has closed its connection before its user was known, and a node without " +
		"logins serves only the user who started it: let the client wait for a reply")
	// A system that shows only this user's sockets cannot tell the two causes apart.
	errNoSocket = errors.New("the client has closed its connection without waiting for a reply, " +
		"or belongs to another user; " + rule)
)

// method is one way to look up the socket that is connected from client to server. It returns nil if that socket is
// this user's or root's.
type method func(server, client netip.AddrPort) error

// maxLookups limits the concurrent look-ups, each of which needs a file descriptor or a copy of a system table.
const maxLookups = 4

// Guard checks the clients of a server. It is safe for concurrent use. A nil Guard admits all clients.
type Guard struct {
	lookUp  method
	lookups chan struct{} // a semaphore
	log     *slog.Logger

	// Separate limits, so that another user's attempts do not hide that one's own writes are dropped.
	otherUsers, unknownUsers rate.Sometimes
}

// New returns a guard that logs to log. It fails if the system has no way to tell who owns a connection.
func New(log *slog.Logger) (*Guard, error) {
	g, err := newGuard(methods(), log)
	if err != nil && testing.Testing() { // tests hold nobody's data, and must run on such systems too
		return nil, nil
	}
	return g, err
}

// newGuard uses the first method that passes the self-test.
func newGuard(candidates []method, log *slog.Logger) (*Guard, error) {
	for _, m := range candidates {
		err := selfTest(m)
		if err == nil {
			return &Guard{
				lookUp:       m,
				lookups:      make(chan struct{}, maxLookups),
				log:          log,
				otherUsers:   rate.Sometimes{Interval: time.Minute},
				unknownUsers: rate.Sometimes{Interval: time.Minute},
			}, nil
		}
		log.Debug("a way to find the owner of a connection does not work here", "err", err)
	}
	return nil, errors.New("this system does not show which user a connection belongs to, so every user of the " +
		"machine could read and change the keys: set up logins with dht init, or pass --insecure")
}

// selfTest returns an error unless m recognizes a connection that this process makes to itself.
func selfTest(m method) error {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return err
	}
	defer listener.Close()

	conn, err := net.Dial("tcp", listener.Addr().String())
	if err != nil {
		return err
	}
	defer conn.Close()
	return m(addrPort(listener.Addr()), addrPort(conn.LocalAddr()))
}

// Check returns nil if the client of a connection may be served, and otherwise a message for that client. Call it soon
// after accepting the connection, because a socket that has been closed has no owner.
//
// It admits what does not come over TCP: a pipe is within the process, and a Unix socket has a file mode.
func (g *Guard) Check(server, client net.Addr) error {
	if g == nil || client.Network() != "tcp" {
		return nil
	}
	if !addrPort(server).IsValid() { // it would match a socket that is not connected
		return errNoSocket
	}

	g.lookups <- struct{}{}
	defer func() { <-g.lookups }()
	err := g.lookUp(addrPort(server), addrPort(client))
	switch err {
	case nil, ErrOtherUser, ErrClosed, errNoSocket:
		return err
	}
	return fmt.Errorf("cannot find out which user the client belongs to: %w; connect again", err)
}

// Report logs that a request was dropped because of err, a result of Check. It logs each cause at most once a minute.
func (g *Guard) Report(server, client net.Addr, err error) {
	limit := &g.unknownUsers
	if errors.Is(err, ErrOtherUser) {
		limit = &g.otherUsers
	}
	limit.Do(func() {
		g.log.Warn("refused a client, and dropped what it has sent",
			"client", client.String(), "address", server.String(), "because", err)
	})
}

// addrPort converts a TCP address. Any other address gives the zero value.
func addrPort(addr net.Addr) netip.AddrPort {
	tcp, _ := addr.(*net.TCPAddr)
	return endpoint(tcp.AddrPort().Addr().AsSlice(), tcp.AddrPort().Port())
}

// endpoint returns an address in the form that is compared. An IPv6 socket may be connected over IPv4, as Java's are.
func endpoint(ip []byte, port uint16) netip.AddrPort {
	addr, _ := netip.AddrFromSlice(ip)
	return netip.AddrPortFrom(addr.Unmap(), port)
}
