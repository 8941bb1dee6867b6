package host

import (
	"context"
	"fmt"
	"time"

	"dht/client/monitor"
	"dht/events"
)

// checkCertificate returns an error if the node's certificate has expired, which makes the node unreachable.
func (n *Node) checkCertificate() error {
	if n.certs == nil {
		return nil
	}
	end := n.certs.Ends()
	if n.o.Now().Before(end) {
		return nil
	}
	return fmt.Errorf("%w: the certificate of %s ended on %s: dht certs makes a new one", events.ErrUnreachable,
		n.self.Name, end.Format(time.DateOnly))
}

// watchCertificate logs a daily warning when the node's certificate is about to expire.
func (n *Node) watchCertificate(ctx context.Context) {
	if n.certs == nil {
		return
	}
	for {
		if end := n.certs.Ends(); end.Sub(n.o.Now()) < monitor.EndsSoon {
			n.log.Warn("the certificate of this node ends soon, or has ended: dht certs makes a new one",
				"ends", end.Format(time.DateOnly))
		}
		if sleep(ctx, 24*time.Hour) != nil {
			return
		}
	}
}
