package app

import (
	"context"
	"slices"
	"sync"

	"dht/client"
)

// Session is the connection that the lines of one shell share. It is made when
// it is first needed. Safe for concurrent use.
type Session struct {
	Flags // as the shell was started

	mu   sync.Mutex     // guards what follows
	conn *client.Client // nil before, and after it was dropped
}

// matches reports whether g asks for what the session is connected to.
func (s *Session) matches(g *Flags) bool {
	return s != nil && s.ConfigFile == g.ConfigFile && s.foundFile == g.foundFile && s.TCP == g.TCP &&
		slices.Equal(s.servers, g.servers)
}

// share returns a client over the session's connection, to be closed.
func (s *Session) share(ctx context.Context, o client.Options) (*client.Client, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.conn == nil {
		g := s.Flags
		g.Bulk = true // some lines may be
		c, err := g.Connect(ctx)
		if err != nil {
			return nil, err
		}
		s.conn = c
	}
	return s.conn.Share(o), nil
}

// Disconnect closes the connection: the next one may reach another node.
func (s *Session) Disconnect() {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.conn != nil {
		_ = s.conn.Close()
		s.conn = nil
	}
}
