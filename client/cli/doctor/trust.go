package doctor

import (
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"dht/client/internal/transport"
	"dht/client/monitor"
	"dht/configs"
	"dht/configs/certs"
	"dht/configs/certs/renewal"
	"dht/configs/remembered"
	"dht/events"
)

// standing is what the nodes report about this machine's credentials, and what follows from that for the advice: for
// example, where the CA key is. A machine with an expired or revoked certificate cannot log in, so the facts come from
// the renewal service, which needs no login. See package renewal.
type standing struct {
	node      string // the node of this machine; empty if it has none or several
	invited   bool   // the machine has joined by token
	hasCAKey  bool
	dialsOnly bool // the machine is a leaf or a client
	noLogin   bool // the nodes reject this machine's login

	runsExpired  bool     // this machine's node is running with an expired certificate
	skewedPeer   string   // a node that is out of contact, and whose clock is far from this machine's
	signer       string   // a running node with the CA key
	repliedPeer  string   // a node with this machine's CA that has replied
	peerDown     bool     // some other member is down
	networkWorks bool     // another node has replied, or its machine has refused the connection
	revoked      bool     // the key of this machine's node is revoked
	hasLeft      bool     // this machine can use the cluster, and its node is not a member
	located      []string // nodes that have replied at their known addresses
	expired      []string // other nodes whose certificates have expired
	newerCA      []string // nodes with a successor of this machine's CA
	olderCA      []string // nodes with a predecessor of this machine's CA
}

// queryStanding queries the renewal service of every node.
func (m *Machine) queryStanding(ctx context.Context) (s standing) {
	o := certs.Options{Dir: m.Config.TLSFolder()}
	if len(m.Nodes) == 1 && HasKey(m.Config, m.Nodes[0].Name) {
		o.Node = m.Nodes[0].Name
		o.Data = m.Config.DataFolder(m.Nodes[0])
	}
	files, err := certs.OpenWith(o)
	if m.Config.TLS == "" || err != nil { // the check of the certificates reports it
		return s
	}

	// A request that is signed with this node's key makes a peer say whether that key is revoked.
	var request []byte
	if o.Node != "" {
		request, _ = files.RequestRenewal(nil)
	}

	// NATS_USER and a login in the server's URL override this machine's login file. A rejection then shows nothing
	// about the login in that file, so noLogin stays false.
	isOverridden := m.Getenv("NATS_USER") != "" || errors.Is(m.StatusErr, transport.ErrURLLogin)
	s = standing{node: o.Node, invited: JoinedAsNode(m.Config), hasCAKey: files.HasAuthorityKey(),
		dialsOnly: !slices.ContainsFunc(m.Nodes, func(n configs.Node) bool { return !n.Leaf }),
		noLogin:   errors.Is(m.StatusErr, events.ErrPermission) && !isOverridden}
	s.revoked = o.Node != "" && files.Revoked(files.Certificate())
	s.hasLeft = len(m.Status) > 0 && len(notInMap([]string{o.Node}, m.Status)) > 0

	// A node is listed once for each address at which it may be, so it can reply more than once.
	nodes := remembered.Known(m.Config).Candidates(m.Config).Nodes
	replies := make([]renewal.Reply, len(nodes))
	errs := make([]error, len(nodes))
	var wg sync.WaitGroup
	for i, n := range nodes {
		wg.Go(func() { replies[i], errs[i] = renewal.Query(ctx, files, n.Reached().TCP, m.DialTimeout, request) })
	}
	wg.Wait()

	// If there is no node to reach, the network is not at fault. Otherwise a reply must show that it works.
	s.networkWorks = !slices.ContainsFunc(nodes, func(n configs.Node) bool { return n.Name != s.node && !n.Leaf })

	ca := certs.Read(filepath.Join(o.Dir, "ca.pem"))
	for i, n := range nodes {
		s.note(n.Name, replies[i], errs[i], ca)

		// A difference of more than renewBefore, a month, can make valid certificates look expired.
		if wall := replies[i].Wall; !m.isUp(n.Name) && !wall.IsZero() && time.Since(wall).Abs() > renewBefore {
			s.skewedPeer = n.Name
		}
	}

	for _, n := range m.Status {
		if !n.Up && n.Name != s.node {
			s.peerDown = true
		}
		if n.Up && n.Info.CAKey == events.CAKeyPresent {
			s.signer = n.Name
		}
	}
	return s
}

// note records the outcome of a query to one address of a peer, and may be called again for the same peer. ca is the
// certificate of this machine's CA, or nil.
func (s *standing) note(peer string, reply renewal.Reply, err error, ca *x509.Certificate) {
	if err == nil {
		s.repliedPeer = cmp.Or(s.repliedPeer, peer)
	}
	reached := err == nil || strings.Contains(err.Error(), "refused") // the error number depends on the system
	if reached && peer != s.node {
		s.networkWorks = true
	}

	s.revoked = s.revoked || reply.Revoked
	if reply.Node == peer {
		s.located = append(s.located, peer)
	}
	if reply.Signer {
		s.signer = peer
	}
	if peer == s.node {
		s.runsExpired = s.runsExpired || reply.Expired
	} else if reply.Expired && !slices.Contains(s.expired, peer) {
		s.expired = append(s.expired, peer)
	}

	// The rest is about a peer whose certificate was rejected because it is from another CA, as after dht recover.
	rejected, ok := errors.AsType[*tls.CertificateVerificationError](err)
	if !ok || ca == nil || peer == s.node || !errors.As(err, new(x509.UnknownAuthorityError)) {
		return
	}

	switch chain := rejected.UnverifiedCertificates; {
	case chain[0].Subject.CommonName != peer || chain[0].Issuer.CommonName != ca.Subject.CommonName:
		return // a certificate of another node or another cluster shows nothing about the peer
	case len(chain) > 1 && chain[1].NotAfter.After(ca.NotAfter):
		// The peer has sent its CA in its chain, and that expires later than this machine's CA.
		s.newerCA = append(s.newerCA, peer)
	default:
		s.olderCA = append(s.olderCA, peer)
	}
	s.located = append(s.located, peer) // it has not moved, so dht reconnect would not help
}

// caKeyAvailable reports whether the CA key is on this machine, or on a running node.
func (s standing) caKeyAvailable() bool { return s.hasCAKey || s.signer != "" }

const withToken = "with the token that dht recover prints on the machine with the new CA, "

// ifCALost returns the advice for a lost CA key: restore a backup, or make a new CA with dht recover. That command must
// run on a node that others can dial. A machine that reaches no other cannot tell a lost CA key from its own outage,
// and is told to check its network first.
func (s standing) ifCALost() string {
	if !s.networkWorks {
		return "check this machine's network, and start the other machines; " +
			"only if they are lost for good, restore the backup of the cluster directory, or see dht help recover"
	}
	run := "run"
	if s.dialsOnly {
		run += " on " + cmp.Or(s.repliedPeer, "a machine that is not a leaf")
	}
	return "if the machine with the CA key is lost, restore the backup of its cluster directory and start its node; " +
		"if it is lost and has no backup, " + run + ": dht recover"
}

// atCA returns advice to run a command on the machine with the CA key.
func (s standing) atCA(command string) string {
	if s.hasCAKey {
		return "run: " + command
	}
	return "run on " + cmp.Or(s.signer, "the machine with the CA key") + ": " + command
}

// renewAdvice says how to renew a certificate of a node. The node may have to be started first, unless it is known
// to be running.
func (s standing) renewAdvice(node string) string {
	advice := s.atCA("dht certs")
	if !s.runsExpired {
		advice = "if it is stopped, run: " + startCommands(node) + "; if it is running, " + advice
	}
	if !s.caKeyAvailable() {
		return advice + "; " + s.ifCALost()
	}
	return advice + "; if it has left the cluster, " + s.atCA("dht invite "+node)
}

// findings reports the states that need new credentials.
func (s standing) findings() (list []Finding) {
	const check = "tls"
	// Each of these causes explains everything else, and so is the only finding.
	switch {
	case len(s.newerCA) > 0 && s.hasCAKey:
		return []Finding{finding(check, Bad, s.newerCA[0]+" uses a newer CA than this machine",
			"if the CA was replaced on purpose, "+withToken+"run: dht recover TOKEN; "+
				"if it was a mistake, stop that node, then run: dht invite "+s.newerCA[0])}
	case len(s.newerCA) > 0:
		return []Finding{finding(check, Bad, s.newerCA[0]+" uses a newer CA than this machine",
			withToken+"run: dht recover TOKEN")}
	case s.revoked && s.hasLeft:
		return []Finding{finding(check, Warn, s.node+" was removed and revoked, so this machine is only a client",
			"if it should return, "+s.atCA("dht invite "+s.node))}
	case s.revoked:
		return []Finding{finding(check, Bad, "the key of "+s.node+" was revoked",
			"unless another machine has replaced this one, "+s.atCA("dht invite "+s.node))}
	case s.skewedPeer != "":
		return []Finding{finding(check, Bad, "the clocks of "+s.skewedPeer+" and this machine differ by more than a month, "+
			"so certificates may seem to have expired", monitor.SetClock)}
	}

	// A peer is in olderCA once for each of its addresses that was reached.
	for _, peer := range slices.Compact(slices.Sorted(slices.Values(s.olderCA))) {
		list = append(list, finding(check, Bad, peer+" still uses an earlier CA",
			withToken+"run on "+peer+": dht recover TOKEN"))
	}
	for _, peer := range s.expired {
		list = append(list, finding(check, Bad, "the certificate of "+peer+" has expired", s.atCA("dht certs")))
	}

	switch {
	case s.noLogin && s.hasCAKey:
		list = append(list, finding(check, Bad, "this machine has the CA key, but not the admin's password",
			"run: dht recover"))
	case s.noLogin && s.invited && s.node != "":
		list = append(list, finding(check, Bad, "the login of this machine was removed",
			"stop its node, then "+s.atCA("dht invite "+s.node)))
	case s.lacksCAKey() && s.peerDown && !s.networkWorks:
		list = append(list, finding("peers", Bad, "this machine reaches no other", s.ifCALost()))
	case s.lacksCAKey() && s.peerDown:
		list = append(list, finding(check, Warn,
			"the CA key may be on a node that cannot be reached, but only invitations and renewals need it", s.ifCALost()))
	case s.lacksCAKey():
		list = append(list, finding(check, Warn, "no running node has the CA key, so certificates do not renew themselves",
			s.ifCALost()))
	}
	return list
}

// lacksCAKey reports whether the CA key should be on a running node, but is not. That is expected only on a machine
// that has joined by token: a cluster that was set up from files usually keeps the key away from the nodes. And it is
// known only if some node has replied.
func (s standing) lacksCAKey() bool { return s.invited && s.repliedPeer != "" && !s.caKeyAvailable() }

// withCredentials adds the findings about certificates to list. It drops the findings about connections if they are
// only consequences, whose advice would not help. That is so in these cases:
//
//   - This machine's key is revoked, or its CA has been replaced.
//   - This machine has the CA key, but its login is rejected. The fix is dht recover.
//   - An expired certificate keeps the nodes apart.
func (m *Machine) withCredentials(list []Finding, s standing) []Finding {
	// Without the CA key, [standing.findings] reports a rejected login only for an invited node. On other machines, the
	// findings about connections are the only report of it.
	lostLogin := s.noLogin && s.hasCAKey
	rejected := s.revoked || len(s.newerCA) > 0 || lostLogin
	cutOffByExpiry := len(s.expired) > 0 && m.StatusErr != nil
	if rejected || s.runsExpired || cutOffByExpiry {
		list = slices.DeleteFunc(list, func(f Finding) bool {
			return f.Check == "cluster" || f.Check == "peers" || f.Check == "ports"
		})
	}

	if rejected {
		return append(list, s.findings()...)
	}

	certificates := m.certificates(s)
	if JoinedAsNode(m.Config) && len(m.Nodes) == 1 {
		adviseInvitation(certificates, m.Nodes[0].Name, s)
	}
	return slices.Concat(list, certificates, s.findings())
}
