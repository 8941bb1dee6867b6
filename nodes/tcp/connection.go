package tcp

import (
	"bytes"
	"strings"
)

func replyPing(s *session, c *call) error {
	switch {
	case len(c.args) > 2:
		return wrongNumber("ping")
	case s.listensOnly():
		s.out.Array(2)
		s.out.Text("pong")
		s.out.Bulk(bytes.Join(c.args[1:], nil))
	case len(c.args) == 1:
		s.out.Simple("PONG")
	default:
		s.out.Bulk(c.args[1])
	}
	return nil
}

func replyEcho(s *session, c *call) error {
	s.out.Bulk(c.args[1])
	return nil
}

const (
	errNoPassword replyError = "ERR AUTH <password> called without any password configured for the default user. Are you sure your configuration is correct?"
	errWrongPass  replyError = "WRONGPASS invalid username-password pair or user is disabled."
	errNoProto    replyError = "NOPROTO unsupported protocol version"
	errHelloFirst replyError = "NOAUTH HELLO must be called with the client already authenticated, otherwise the " +
		"HELLO <proto> AUTH <user> <pass> option can be used to authenticate the client and select the RESP protocol " +
		"version at the same time"
)

// replyHello answers HELLO [protover [AUTH user password] [SETNAME name]].
func replyHello(s *session, c *call) error {
	proto, name := s.out.Proto, s.name
	if len(c.args) > 1 {
		n, err := integer(c.args[1])
		if err != nil {
			return replyError("ERR Protocol version is not an integer or out of range")
		}
		if n != 2 && n != 3 {
			return errNoProto
		}
		proto = int(n)
	}
	for i := 2; i < len(c.args); i++ {
		switch left := len(c.args) - i - 1; {
		case strings.EqualFold(string(c.args[i]), "AUTH") && left >= 2:
			if err := s.authenticate(c.args[i+1], c.args[i+2]); err != nil {
				return err
			}
			i += 2
		case strings.EqualFold(string(c.args[i]), "SETNAME") && left >= 1:
			i++
			if name = string(c.args[i]); !isClientName(name) {
				return errClientName
			}
		default:
			return replyError("ERR Syntax error in HELLO option '" + string(c.args[i]) + "'")
		}
	}
	if !s.authenticated.Load() {
		return errHelloFirst
	}
	s.speak(proto)
	s.rename(name)
	s.hello()
	return nil
}

// speak chooses which RESP the client reads.
func (s *session) speak(proto int) {
	if s.out.Proto = proto; s.subscriber != nil {
		s.subscriber.proto.Store(int32(proto))
	}
}

func (s *session) hello() {
	out := &s.out
	out.Map(7)
	out.Text("server")
	out.Text("redis")
	out.Text("version")
	out.Text(redisVersion)
	out.Text("proto")
	out.Int(int64(max(out.Proto, 2)))
	out.Text("id")
	out.Int(s.id)
	out.Text("mode")
	out.Text("standalone")
	out.Text("role")
	out.Text("master")
	out.Text("modules")
	out.Array(0)
}

func replyAuth(s *session, c *call) error {
	name, password := []byte("default"), c.args[1]
	switch {
	case len(c.args) == 3:
		name, password = c.args[1], c.args[2]
	case len(c.args) > 3:
		return errSyntax
	case s.server.Users == nil:
		return errNoPassword
	}
	err := s.authenticate(name, password)
	if err == nil {
		s.out.Simple("OK")
	}
	return err
}

// beginSelect takes 0, the only database. A client that means another one of the 16
// that Redis has must not work on this one, should it not look at the reply: what
// follows is refused until it selects 0.
func beginSelect(s *session, c *call) error {
	n, err := integer(c.args[1])
	if err != nil {
		return err
	}
	if n >= 0 && n < 16 {
		s.database = n
	}
	if n != 0 {
		return errDatabase
	}
	return nil
}

const (
	errDatabase  replyError = "ERR DB index is out of range"
	errElsewhere replyError = "ERR not carried out: this connection selected a database that is not here, there is only database 0"
)

func replyQuit(s *session, _ *call) error {
	s.out.Simple("OK")
	s.quit = true
	return nil
}

func beginReset(s *session, _ *call) error {
	s.unmonitor()
	s.unsubscribe()
	s.logOut()
	s.forgetTransaction()
	s.database, s.level, s.ownView = 0, "", s.server.OwnView
	return nil
}

func replyReset(s *session, _ *call) error {
	s.untrack()
	s.speak(0)
	s.unmute()
	s.rename("")
	s.out.Simple("RESET")
	return nil
}
