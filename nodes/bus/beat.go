package bus

import (
	"github.com/nats-io/nats.go"

	"dht/events"
)

// isLeaf reports whether this node beats so seldom that the others' beats would keep it awake. It does not hear
// them, and asks who is up.
func (s *Server) isLeaf() bool { return s.node.BeatInterval.Duration() > events.BeatEvery }

// heartbeatSubject are those that this node hears: its own, at least.
func (s *Server) heartbeatSubject() string {
	if s.isLeaf() {
		return s.Subjects.Beat(s.node.Name)
	}
	return s.Subjects.Beats()
}

// SendHeartbeat says at once what the node says at each beat: something has changed.
func (s *Server) SendHeartbeat() { s.publishHeartbeat(false) }

// publishHeartbeat says that this node is up, or that it is going. Where there is no server nobody
// would hear it.
func (s *Server) publishHeartbeat(going bool) {
	if s.conn.IsConnected() {
		b := s.node.Heartbeat()
		b.Going = going
		s.logError("say that the node is up", s.conn.Publish(s.Subjects.Beat(b.Node), b.Message()))
	}
}

// handleHeartbeat takes what a node says at each beat, this one too: who does not hear himself
// knows nothing of others.
func (s *Server) handleHeartbeat(m *nats.Msg) {
	b, err := events.DecodeBeat(m.Data)
	if err == nil && m.Subject == s.Subjects.Beat(b.Node) && s.node.HandleHeartbeat(b, events.PathNATS) {
		s.scheduleProbe(b.Node)
	}
}

// Probe has a node asked who it is, soon: when it answers it is up.
func (s *Server) Probe(name string) { s.scheduleProbe(name) }

// scheduleProbe has a node asked who it is, soon. What does not fit is asked for anyway, later.
func (s *Server) scheduleProbe(name string) {
	select {
	case s.toProbe <- name:
	default:
	}
}
