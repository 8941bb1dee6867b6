package host

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	"github.com/nats-io/nats.go"

	"dht/events"
	"dht/events/util/chans"
)

// ErrBusClosed reports that a NATS server has closed a connection of the node with an error after which nats.go never
// reconnects, as for a message above a limit that was just lowered. The caller should close the node and open it again.
var ErrBusClosed = errors.New("a NATS connection has closed for good")

// reportClose is the last option of each NATS connection of the node. It leaves a handler of [Options.NATS] in place.
func (c *connector) reportClose(o *nats.Options) error {
	if o.ClosedCB != nil {
		return nil
	}

	o.NoCallbacksAfterClientClose = true
	o.ClosedCB = func(conn *nats.Conn) {
		chans.TrySend(c.closed, fmt.Errorf("%w: %s: %v", ErrBusClosed, conn.Opts.Name, conn.LastError()))
	}
	return nil
}

// watchBusClosed fails the node with [ErrBusClosed], unless a restart could lose keys.
func (n *Node) watchBusClosed(ctx context.Context) {
	select {
	case <-ctx.Done():
	case err := <-n.connector.closed:
		hasStopped := errors.Is(n.journal.Ready(), events.ErrStopped) || n.journal.Err() != nil
		if !hasStopped && !n.journal.IsDamaged() {
			n.life.fail(err)
			return
		}

		dump := fmt.Sprintf("dht --tcp %s dump --node %s", cmp.Or(n.self.Reached().TCP, "ADDRESS"), n.self.Name)
		n.log.Error("the node does not restart, because its memory may have the last copy of some keys: "+
			"save them with "+dump+" > NEW-FILE, and then follow dht doctor", "err", err)
	}
}
