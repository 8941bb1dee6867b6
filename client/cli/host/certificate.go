package host

import (
	"context"
	"fmt"
	"sync"
	"time"

	"dht/client/monitor"
	"dht/events"
)

// checkCertificate says that nobody reaches the node any more, for its certificate is over.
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

// watchCertificate has the log say each day that the node's certificate ends soon, until ctx ends; stop waits for that.
func (n *Node) watchCertificate(ctx context.Context) (stop func()) {
	if n.certs == nil {
		return func() {}
	}
	var watching sync.WaitGroup
	watching.Go(func() {
		for {
			if end := n.certs.Ends(); end.Sub(n.o.Now()) < monitor.EndsSoon {
				n.log.Warn("the certificate of this node ends soon, or has ended: dht certs makes a new one",
					"ends", end.Format(time.DateOnly))
			}
			if sleep(ctx, 24*time.Hour) != nil {
				return
			}
		}
	})
	return watching.Wait
}
