package redis

import "time"

// refuse answers the first request of a client that [Options.Guard] has refused. It waits for that request, because a
// client that only probes the port loses nothing, and is not worth a warning.
func (s *session) refuse(reason error) {
	conn := s.conn
	if s.tls != nil {
		conn = s.tls
	}

	_ = s.conn.SetReadDeadline(s.authDeadline)
	if n, _ := conn.Read(make([]byte, 4<<10)); n == 0 {
		return
	}
	s.server.Guard.Report(s.conn.LocalAddr(), s.conn.RemoteAddr(), reason)
	_ = s.conn.SetWriteDeadline(time.Now().Add(time.Second))
	_, _ = conn.Write([]byte("-DENIED " + reason.Error() + "\r\n"))
}
