package host

import (
	"fmt"
	"net"

	"dht/configs"
	"dht/events"
)

// checkStandbyAddresses returns an error if this machine lacks an address on which node listens. A standby, which waits
// to take over from the node's active process, would otherwise fail only at the takeover. It tries a free port, because
// the active process may hold the real one.
func checkStandbyAddresses(node configs.Node) error {
	for _, l := range node.Listens() {
		host, _, _ := net.SplitHostPort(l.Addr) // the cluster file was validated
		listener, err := net.Listen("tcp", net.JoinHostPort(host, "0"))
		if err != nil {
			return fmt.Errorf("%w: a standby of %s could not take over, because this machine cannot listen on %s = %q: "+
				"write an address of this machine in its cluster file", events.ErrConfig, node.Name, l.Key, l.Addr)
		}
		listener.Close()
	}
	return nil
}
