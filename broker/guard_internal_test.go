package broker

import (
	"errors"
	"testing"

	"github.com/nats-io/nats-server/v2/server"

	"dht/events/sameuser"
)

type refusedConn struct {
	server.ClientAuthentication
	kind int
	lang string
}

func (c refusedConn) Kind() int                   { return c.kind }
func (c refusedConn) GetOpts() *server.ClientOpts { return &server.ClientOpts{Lang: c.lang} }

func TestIsWorthReporting(t *testing.T) {
	unknown := errors.New("closed, or another user's")
	for name, test := range map[string]struct {
		conn refusedConn
		err  error
		want bool
	}{
		"a script that has closed":   {refusedConn{kind: server.CLIENT}, sameuser.ErrClosed, true},
		"a library that has closed":  {refusedConn{kind: server.CLIENT, lang: "go"}, sameuser.ErrClosed, false},
		"a library of unknown owner": {refusedConn{kind: server.CLIENT, lang: "go"}, unknown, true},
		"a duplicate route":          {refusedConn{kind: server.ROUTER}, unknown, false},
		"another user's route":       {refusedConn{kind: server.ROUTER}, sameuser.ErrOtherUser, true},
	} {
		if got := isWorthReporting(test.conn, test.err); got != test.want {
			t.Errorf("%s: got %t, want %t", name, got, test.want)
		}
	}
}
