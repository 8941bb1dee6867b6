package bus

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/nats-io/nats.go"

	"dht/events"
)

// NATS reports a denied subscription or publication only asynchronously, so a node that lacks a permission would look
// healthy and receive nothing. This file detects that at the start, and while the node serves.

// denial records that the NATS server has revoked a subscription that this node needs.
type denial struct {
	err        error
	reconnects uint64 // the reconnect count at the time
}

// awaitOwnAnswer waits until the node has answered its own query, which proves that it can receive requests and reply.
// The error names the subject that the NATS server denies.
func (s *Server) awaitOwnAnswer(ctx context.Context, h *handshake) error {
	const timeout, interval = 10 * time.Second, 100 * time.Millisecond
	limit := time.After(timeout)
	retry := time.Tick(interval)

	h.queryNode(s.node.Name)
	for {
		select {
		case msg := <-h.answers:
			if info, _ := h.recordAnswer(msg); info.ID == s.runID {
				return s.lastPermissionError()
			}
		case <-retry:
			if err := s.lastPermissionError(); err != nil {
				return err
			}
			h.queryNode(s.node.Name)
		case <-ctx.Done():
			return ctx.Err()
		case <-limit:
			return fmt.Errorf("%w: node %s does not receive its own request on the bus (%s)",
				events.ErrUnreachable, s.node.Name, s.Subjects.Node(s.node.Name, events.OpInfo))
		}
	}
}

// lastPermissionError returns the connection's last permission violation. It covers what was sent before the last
// flush or answered query.
func (s *Server) lastPermissionError() error { return s.permissionError(s.conn.LastError()) }

// permissionError translates a NATS permission violation to [events.ErrRefused]. For other errors it returns nil.
func (s *Server) permissionError(err error) error {
	if !errors.Is(err, nats.ErrPermissionViolation) {
		return nil
	}
	v := events.ReadViolation(err.Error())
	return fmt.Errorf("%w: the NATS server does not let node %s %s", events.ErrRefused, s.node.Name, v)
}

// onError handles asynchronous errors from the NATS server.
func (s *Server) onError(conn *nats.Conn, err error) {
	refused := s.permissionError(err)
	if refused == nil || conn != s.conn {
		return
	}
	if v := events.ReadViolation(err.Error()); v.Subscribe && s.required[v.Subject] {
		s.denied.Store(&denial{refused, conn.Stats().Reconnects})
		s.Logger.Error("not ready", "err", refused)
	}
}

// Ready returns an error if the NATS server denies a subscription that the node needs, and nil otherwise.
func (s *Server) Ready() error {
	if d := s.denied.Load(); d != nil {
		return d.err
	}
	return nil
}

// reconnectIfDenied reconnects while a subscription is denied. Subscribing again is the only way to find out that the
// permission has been restored.
func (s *Server) reconnectIfDenied() {
	if s.denied.Load() != nil {
		s.logError("reconnect", s.conn.ForceReconnect())
	}
}

// clearDenial ends a denial once the node has answered its own query on a later connection. Any violation on that
// connection would have been reported before the answer.
func (s *Server) clearDenial() {
	if d := s.denied.Load(); d != nil && s.conn.Stats().Reconnects > d.reconnects && s.denied.CompareAndSwap(d, nil) {
		s.Logger.Info("ready again")
	}
}
