package redis

import (
	"fmt"

	"dht/events"
	"dht/nodes/redis/command"
	"dht/nodes/tcp/resp"
)

// isJoin reports whether a command is DHT JOIN, which needs no login: its sender has none yet.
func isJoin(c *handler, args [][]byte) bool {
	return c.name == "DHT" && len(args) > 1 && resp.Is(args[1], "JOIN")
}

// replyJoin handles DHT JOIN [MESSAGE], with which a new machine joins the cluster; see docs/design/trust.md.
func replyJoin(s *session, c *call) error {
	var message []byte
	switch {
	case len(c.Args) > 3:
		return command.WrongArity("dht join")
	case s.server.Join == nil || s.block != nil || s.capturing:
		return fmt.Errorf("%w: DHT JOIN requires TLS and users, and cannot be part of a transaction", events.ErrRefused)
	case len(c.Args) == 3:
		message = c.Args[2]
	}

	reply, err := s.server.Join(s.server.ctx, s.conn.RemoteAddr().String(), message)
	if err != nil {
		return command.Error("ERR " + err.Error())
	}
	s.out.Bulk(reply)
	return nil
}
