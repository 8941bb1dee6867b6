package setup

import "dht/configs"

// CertifiedHosts returns the hosts that the certificate of a node must list: those that all nodes share, and its own if
// it is in the cluster file.
func CertifiedHosts(c *configs.Config, node string) ([]string, error) {
	hosts, err := sharedNames(c)
	n, _ := c.Node(node) // an unknown node has no hosts
	return append(n.Hosts(), hosts...), err
}
