package host

import (
	"context"
	"fmt"
	"time"

	"dht/client/monitor"
	"dht/events"
)

// checkCertificate returns an error if the node's certificate has expired or was revoked, which makes the node
// unreachable.
func (n *Node) checkCertificate() error {
	if n.certs == nil {
		return nil
	}
	if n.certs.Revoked(n.certs.Certificate()) {
		return fmt.Errorf("%w: the key of %s was revoked: invite this machine again", events.ErrUnreachable, n.self.Name)
	}
	end := n.certs.Ends()
	if n.o.Now().Before(end) {
		return nil
	}
	return fmt.Errorf("%w: the certificate of %s expired on %s: start the node with the CA key, or run dht certs",
		events.ErrUnreachable, n.self.Name, end.Format(time.DateOnly))
}

// watchCertificate logs a daily warning when the node's certificate is about to expire.
func (n *Node) watchCertificate(ctx context.Context) {
	if n.certs == nil {
		return
	}
	for {
		if end := n.certs.Ends(); end.Sub(n.o.Now()) < monitor.EndsSoon {
			n.log.Warn("this node's certificate expires soon or has expired: renew it with dht certs",
				"ends", end.Format(time.DateOnly))
		}
		if sleep(ctx, 24*time.Hour) != nil {
			return
		}
	}
}
