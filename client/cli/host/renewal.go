package host

import (
	"errors"
	"fmt"
	"maps"
	"slices"

	"dht/configs/certs"
	"dht/configs/certs/renewal"
	"dht/configs/setup"
	"dht/events"
	"dht/nodes/heal"
	"dht/nodes/settings"
)

// ErrCAReplaced is delivered by [Node.Failed] when the certificate directory holds a new CA, as after dht recover. The
// caller should close the node and open it again.
var ErrCAReplaced = errors.New("the cluster's CA was replaced")

// openCertificates reads the node's certificate, and prepares its renewal and the handling of revoked keys. An expired
// certificate is no error, so that the node can start and have it renewed.
func (n *Node) openCertificates(dir string) (err error) {
	o := certs.Options{Dir: dir, Node: n.self.Name, Now: n.o.Now}
	if !n.config.InStream(n.self) {
		o.Data = n.config.DataFolder(n.self)
	}
	n.certs, err = certs.OpenWith(o)
	if err != nil {
		return fmt.Errorf("%w; copy this node's files to %s again, or run dht doctor %s for other ways",
			err, dir, n.self.Name)
	}
	n.certificate = ownCertificate{files: n.certs, node: n.self.Name, now: n.o.Now, log: n.log}

	revoker := &renewal.Revoker{
		Files:      n.certs,
		Settings:   n.settings,
		Listens:    n.book.Listens,
		Disconnect: n.disconnectRevoked,
	}
	revoker.Load()

	n.renewer = n.newRenewer(dir)
	n.life.addWatchers(n.certificate.watch, n.renewer.Run, revoker.Run)

	// A verb is a named management request that the node answers.
	n.verbs.handle(renewal.Verb, n.renewer.Handle)
	n.verbs.handle(settings.VerbRequestRenewal, func([]byte) ([]byte, error) {
		return n.certs.RequestRenewal(n.book.OwnHosts())
	})
	n.verbs.handle(settings.VerbInstallCertificate, func(text []byte) ([]byte, error) {
		if err := n.renewer.Install(text); err != nil {
			return nil, fmt.Errorf("%w: %v", events.ErrRefused, err)
		}
		return nil, nil
	})
	return nil
}

// newRenewer returns the watcher that renews the node's certificate. See [renewal.Renewer] for the callbacks.
func (n *Node) newRenewer(dir string) *renewal.Renewer {
	return &renewal.Renewer{Name: n.self.Name, Dir: dir, Files: n.certs, Logger: n.log, Now: n.o.Now,
		Check: n.certificate.check, Hosts: n.book.OwnHosts, Timeout: n.timeout, Send: n.verbs.send,
		Addrs:          func(peer string) []string { return n.book.TCPAddrs(peer, n.node.Members().Addresses(peer).TCP) },
		UntilPoll:      n.untilPoll,
		CanStore:       func() bool { return n.journal.isInPlace() },
		Members:        func() []string { return withRejoinable(n.node.Members().View().Names(), n.settings) },
		Replaced:       func() { n.life.fail(ErrCAReplaced) },
		Deposited:      n.settings.Deposited,
		CertifiedHosts: func(name string) ([]string, error) { return setup.CertifiedHosts(n.config, name) },
		Known: func(name string) bool { // with a journal in a stream, the settings may have been lost
			return n.settings.Get(settings.NodePrefix+name, new(settings.Node)) || n.journal.inStream()
		},
		Signers: func() []string {
			return slices.DeleteFunc(n.node.Members().Signers(), func(name string) bool {
				return !n.node.Members().Up(name, n.node.Clock.Now()) || !n.book.Listens(name)
			})
		}}
}

// withRejoinable returns members, and also the nodes that may rejoin by themselves. Those are the nodes that package
// heal has removed for staying down, unless they have rejoined since or must not (Closed). Other former members
// get no certificate; see [renewal.Renewer.HasLeft].
func withRejoinable(members []string, s *settings.Store) []string {
	for _, r := range heal.Removals(s) {
		if !r.Closed && !slices.Contains(members, r.Node) {
			members = append(slices.Clip(members), r.Node)
		}
	}
	return members
}

// disconnectRevoked closes the connections that were authenticated with a key that has since been revoked.
func (n *Node) disconnectRevoked() {
	n.log.Info("closing the connections of a revoked key")
	if n.redis != nil {
		n.redis.Disconnect(n.certs.Revoked)
		n.pool.Disconnect(n.certs.Revoked)
	}
	if n.broker != nil {
		// The argument lists the keys whose connections stay. Seen omits the revoked ones.
		if err := n.broker.DisconnectServers(slices.Collect(maps.Keys(n.certs.Seen()))); err != nil {
			n.log.Warn("cannot close the route of a revoked key: restart this node", "err", err)
		}
	}
}
