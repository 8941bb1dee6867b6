package host

import (
	"cmp"
	"fmt"
	"maps"
	"slices"

	"dht/configs/certs"
	"dht/configs/certs/renewal"
	"dht/configs/setup"
	"dht/events"
	"dht/nodes/settings"
)

// openCertificates reads the node's certificate, which may have expired.
func (n *Node) openCertificates(dir string) (err error) {
	o := certs.Options{Dir: dir, Node: n.self.Name, Now: n.o.Now}
	if !n.config.InStream(n.self) {
		o.Data = n.config.DataFolder(n.self)
	}
	if n.certs, err = certs.OpenWith(o); err != nil {
		return err
	}
	revoker := &renewal.Revoker{Files: n.certs, Settings: n.settings, Listens: n.listens,
		Disconnect: n.disconnectRevoked}
	revoker.Load()
	n.renewer = n.newRenewer(dir)
	n.background = append(n.background, n.renewer.Run, revoker.Run)
	n.handleVerb(renewal.Verb, n.renewer.Handle)
	n.handleVerb(settings.VerbRequestRenewal, func([]byte) ([]byte, error) {
		return n.certs.RequestRenewal(n.ownHosts())
	})
	n.handleVerb(settings.VerbInstallCertificate, func(text []byte) ([]byte, error) {
		if err := n.renewer.Install(text); err != nil {
			return nil, fmt.Errorf("%w: %v", events.ErrRefused, err)
		}
		return nil, nil
	})
	return nil
}

// ownHosts returns the hosts at which the node is reached, including an address that has changed while it runs.
func (n *Node) ownHosts() []string {
	var published settings.Node
	n.settings.Get(settings.NodePrefix+n.self.Name, &published)
	return append(n.self.Hosts(), published.Advertise)
}

// tcpAddrs returns the TCP addresses at which a peer may be.
func (n *Node) tcpAddrs(peer string) []string {
	var published settings.Node
	n.settings.Get(settings.NodePrefix+peer, &published)
	addrs := []string{cmp.Or(n.node.Members().Addresses(peer).TCP, published.TCP)}
	for _, other := range n.config.Nodes {
		if other.Name == peer {
			addrs = append(addrs, other.Reached().TCP)
		}
	}
	return slices.DeleteFunc(slices.Compact(addrs), func(addr string) bool { return addr == "" })
}

// caKey returns [events.Info.CAKey].
func (n *Node) caKey() string {
	if n.certs.HasAuthorityKey() {
		return events.CAKeyPresent
	}
	return events.CAKeyAbsent
}

func (n *Node) newRenewer(dir string) *renewal.Renewer {
	return &renewal.Renewer{Name: n.self.Name, Dir: dir, Files: n.certs, Logger: n.log, Now: n.o.Now,
		Check: n.checkCertificate, Hosts: n.ownHosts, Timeout: n.timeout, Send: n.sendVerb,
		Addrs:          n.tcpAddrs,
		UntilPoll:      n.untilPoll,
		CanStore:       func() bool { return n.stream == nil && n.directoryInPlace() },
		Members:        func() []string { return n.node.Members().View().Names() },
		CertifiedHosts: func(name string) ([]string, error) { return setup.CertifiedHosts(n.config, name) },
		Signers: func() []string {
			return slices.DeleteFunc(n.node.Members().Signers(), func(name string) bool {
				return !n.node.Members().Up(name, n.node.Clock.Now()) || !n.listens(name)
			})
		}}
}

func (n *Node) disconnectRevoked() {
	n.log.Info("closing the connections of a revoked key")
	if n.redis != nil {
		n.redis.Disconnect(n.certs.Revoked)
		n.pool.Disconnect(n.certs.Revoked)
	}
	if n.broker != nil {
		if err := n.broker.DisconnectServers(slices.Collect(maps.Keys(n.certs.Seen()))); err != nil {
			n.log.Warn("cannot close the route of a revoked key: restart this node", "err", err)
		}
	}
}
