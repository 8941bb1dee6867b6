package bench

import (
	"context"
	"fmt"
	"strings"

	"github.com/nats-io/nats.go"
)

// Responder sends canned answers in place of a node, which gives a lower bound on latency. Like a node, a responder
// runs in its own process. It connects to the NATS server of the node that it stands in for.
type Responder struct {
	Node    string
	Servers []string      // NATS URLs
	Subject string        // requests arrive on Subject.OP.OWNER
	Replies map[Op][]byte // for keys that Node owns
	Refuse  map[Op][]byte // for other keys; if empty, no reply is sent
}

// Serve answers requests until ctx is done. It calls ready once it has subscribed.
func (r Responder) Serve(ctx context.Context, conn *nats.Conn, ready func() error) error {
	sub, err := conn.Subscribe(r.Subject+".*.*", func(m *nats.Msg) {
		op, owner, _ := strings.Cut(m.Subject[len(r.Subject)+1:], ".")
		reply := r.Refuse[Op(op)]
		if owner == r.Node {
			reply = r.Replies[Op(op)]
		}
		if len(reply) > 0 {
			_ = m.Respond(reply) // fails only if the connection has failed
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
