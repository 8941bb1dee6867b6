package app

import (
	"context"
	"slices"
	"sync"

	"dht/client"
)

// Session is the connection that the command lines of one dht shell share. It connects on first use, and is safe for
// concurrent use.
type Session struct {
	Flags // the flags that the shell was started with

	// admin is the admin's login, if the user has typed it for an earlier line. It is kept for later lines that need
	// it. Only the running line uses it.
	admin *Login

	mu   sync.Mutex     // guards conn
	conn *client.Client // nil while disconnected
}

// matches reports whether g selects the same cluster and servers as the session. A nil session matches nothing.
func (s *Session) matches(g *Flags) bool {
	return s != nil && s.ConfigFile == g.ConfigFile && s.foundFile == g.foundFile && s.TCP == g.TCP &&
		slices.Equal(s.servers, g.servers)
}

// share returns a client that uses the session's connection. The caller must close it.
func (s *Session) share(ctx context.Context, o client.Options) (*client.Client, error) {
	s.mu.Lock()
	conn := s.conn
	s.mu.Unlock()
	if conn != nil {
		return conn.Share(o), nil
	}

	// Dial without the lock. The shell connects in the background for its opening message, and Tab and Ctrl-C would
	// otherwise have to wait for that.
	g := s.Flags
	g.Bulk = true // a later line may be a bulk command
	conn, err := g.Connect(ctx)
	if err != nil {
		return nil, err
	}

	s.mu.Lock()
	defer s.mu.Unlock()
	// Another goroutine may have connected meanwhile.
	if s.conn == nil {
		s.conn = conn
	} else {
		_ = conn.Close()
	}
	return s.conn.Share(o), nil
}

// Disconnect closes the connection. The next use reconnects, possibly to another node.
func (s *Session) Disconnect() {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.conn != nil {
		_ = s.conn.Close()
		s.conn = nil
	}
}
