package host

import (
	"context"
	"crypto/tls"
	"fmt"
	"time"

	"dht/events"
	"dht/nodes/access"
)

// duplicateCheckTimeout is how long a start waits for a machine that says neither yes nor no.
const duplicateCheckTimeout = time.Second

// checkDuplicate returns [events.ErrNameTaken] when another process is this node already, on the machine where the cluster file
// says that it is: this one listens nowhere yet. Over several machines the two do not hear each other on the bus.
func (n *Node) checkDuplicate(ctx context.Context) error {
	addr := n.self.Reached().TCP
	if n.certs == nil || n.o.TCP != nil || addr == "" || n.config.InStream(n.self) {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, duplicateCheckTimeout)
	defer cancel()
	dialer := tls.Dialer{Config: n.certs.Client()}
	conn, err := dialer.DialContext(ctx, "tcp", addr)
	if err != nil { // as it should be
		return nil
	}
	defer func() { _ = conn.Close() }()
	remote := access.ByCertificate(conn.(*tls.Conn).ConnectionState())
	if remote == nil || remote.Name != n.self.Name {
		return nil
	}
	return fmt.Errorf("%w: node %s runs already, at %s: start here the node whose folder this machine was to get",
		events.ErrNameTaken, n.self.Name, addr)
}
