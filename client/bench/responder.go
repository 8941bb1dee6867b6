package bench

import (
	"context"
	"fmt"
	"strings"

	"github.com/nats-io/nats.go"
)

// Responder answers in the place of a node, and does nothing else: it is the least that an answer can take.
// Each is a process of its own, as nodes are, and connected to its node's own NATS server.
type Responder struct {
	Node    string
	Servers []string      // NATS URLs
	Subject string        // of requests, without the last two tokens: the operation, and whose key it is
	Replies map[Op][]byte // where the key is its own
	Refuse  map[Op][]byte // where it is not; nothing: it says nothing
}

// Serve answers until ctx ends, and calls ready when it has begun to.
func (r Responder) Serve(ctx context.Context, conn *nats.Conn, ready func() error) error {
	sub, err := conn.Subscribe(r.Subject+".*.*", func(m *nats.Msg) {
		op, owner, _ := strings.Cut(m.Subject[len(r.Subject)+1:], ".")
		reply := r.Refuse[Op(op)]
		if owner == r.Node {
			reply = r.Replies[Op(op)]
		}
		if len(reply) > 0 {
			_ = m.Respond(reply) // fails when the connection does: then nobody waits any more
		}
	})
	if err == nil {
		err = conn.Flush()
	}
	if err == nil {
		err = ready()
	}
	if err != nil {
		return fmt.Errorf("start a responder for %s: %w", r.Node, err)
	}
	<-ctx.Done()
	return sub.Unsubscribe()
}
