package redis

import (
	"bytes"
	"errors"
	"time"

	"dht/events"
	"dht/events/sameuser"
)

// handshake is in the first request of other nodes and of the Go library, which send no more until it is answered.
const handshake = "\r\nDHT\r\n$4\r\n" + events.OpInfo + "\r\n"

// refuse answers the first request of a client that [Options.Guard] has refused. It waits for that request, because a
// client that only probes the port, or gives up its handshake, loses nothing, and is not worth a warning.
func (s *session) refuse(reason error) {
	conn := s.conn
	if s.tls != nil {
		conn = s.tls
	}

	_ = s.conn.SetReadDeadline(s.authDeadline)
	request := make([]byte, 4<<10)
	n, _ := conn.Read(request)
	gaveUp := errors.Is(reason, sameuser.ErrClosed) && bytes.Contains(request, []byte(handshake))
	if n == 0 || gaveUp {
		return
	}

	s.server.Guard.Report(s.conn.LocalAddr(), s.conn.RemoteAddr(), reason)
	_ = s.conn.SetWriteDeadline(time.Now().Add(time.Second))
	_, _ = conn.Write([]byte("-DENIED " + reason.Error() + "\r\n"))
}
