package tcp

import (
	"cmp"
	"fmt"
	"strings"

	"dht/nodes/tcp/resp"
)

// victims says which connections CLIENT KILL is to close.
type victims struct {
	id                int64
	addr, laddr, user string
	all               bool // the client itself, too
	none              bool // there are none of that type
}

// replyKill answers CLIENT KILL ADDR, or CLIENT KILL FILTER VALUE …, which counts.
func replyKill(s *session, c *call) error {
	if len(c.args) == 3 {
		if s.kill(victims{addr: string(c.args[2]), all: true}) == 0 {
			return replyError("ERR No such client")
		}
		return replyOK(s, c)
	}
	v, err := s.parseVictims(c.args[2:])
	if err == nil {
		s.out.Int(s.kill(v))
	}
	return err
}

func (s *session) parseVictims(args [][]byte) (v victims, err error) {
	if len(args)%2 != 0 {
		return v, errSyntax
	}
	for ; len(args) > 0; args = args[2:] {
		switch text := string(args[1]); strings.ToUpper(string(args[0])) {
		case "ID":
			if v.id, err = integer(args[1]); err != nil || v.id < 1 {
				return v, replyError("ERR client-id should be greater than 0")
			}
		case "ADDR":
			v.addr = text
		case "LADDR":
			v.laddr = text
		case "USER":
			if v.user = text; s.server.Users == nil && text != "default" {
				return v, replyError(fmt.Sprintf("ERR No such user '%s'", text))
			}
		case "TYPE":
			keep, err := clientFilter([][]byte{[]byte("TYPE"), args[1]})
			if err != nil {
				return v, err
			}
			v.none = v.none || !keep(0)
		case "SKIPME":
			v.all = resp.Is(args[1], "NO")
			if !v.all && !resp.Is(args[1], "YES") {
				return v, errSyntax
			}
		default:
			return v, errSyntax
		}
	}
	return v, nil
}

// kill closes the connections of clients that are meant, and counts them. Those of other nodes go on unless one is
// named.
func (s *session) kill(v victims) (n int64) {
	for _, other := range s.server.clients() {
		switch {
		case v.none || other == s && !v.all:
		case !other.is(v):
		case other == s:
			n++
			s.quit = true // behind the reply
		default:
			n++
			_ = other.conn.Close()
		}
	}
	return n
}

func (s *session) is(v victims) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	named := v.id != 0 || v.addr != "" || v.laddr != ""
	return (v.id == 0 || v.id == s.id) && (v.addr == "" || v.addr == s.conn.RemoteAddr().String()) &&
		(v.laddr == "" || v.laddr == s.conn.LocalAddr().String()) &&
		(v.user == "" || v.user == cmp.Or(s.seen.user, "default")) && (named || !s.seen.peer)
}
