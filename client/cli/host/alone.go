package host

import (
	"context"
	"crypto/tls"
	"fmt"
	"time"

	"dht/events"
	"dht/nodes/access"
)

// duplicateCheckTimeout limits how long an unresponsive address delays the start.
const duplicateCheckTimeout = time.Second

// checkDuplicate returns [events.ErrNameTaken] if another process serves this node at its configured address. It must
// run before this process listens. The bus does not detect duplicates that run on different machines.
func (n *Node) checkDuplicate(ctx context.Context) error {
	addr := n.self.Reached().TCP
	if n.certs == nil || n.o.TCP != nil || addr == "" || n.config.InStream(n.self) {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, duplicateCheckTimeout)
	defer cancel()
	dialer := tls.Dialer{Config: n.certs.Client()}
	conn, err := dialer.DialContext(ctx, "tcp", addr)
	if err != nil { // the normal case
		return nil
	}
	defer func() { _ = conn.Close() }()
	remote := access.ByCertificate(conn.(*tls.Conn).ConnectionState())
	if remote == nil || remote.Name != n.self.Name {
		return nil
	}
	return fmt.Errorf("%w: node %s is already running at %s: start the node that was set up for this machine",
		events.ErrNameTaken, n.self.Name, addr)
}
