package host

import (
	"cmp"
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net"
	"slices"
	"sync"
	"time"

	"dht/configs/certs"
	"dht/configs/setup"
	"dht/events"
	"dht/nodes/settings"
)

const (
	verbRenew      = "renew"
	renewalTimeout = 5 * time.Second // on a fast link
	maxRenewalSize = 32 << 10
	// A node also sends a request when it sees no need, because its clock may be wrong or a shared name may be new.
	firstRoutineRenewal = time.Minute
	routineRenewalEvery = 24 * time.Hour
	maxRenewalDelay     = time.Hour
	storeTimeEvery      = time.Hour
)

// errNoSigner means that no node that has answered has the CA key.
var errNoSigner = errors.New("no node with the CA key can be reached")

// renewalReply answers a request from [certs.Files.RequestRenewal].
type renewalReply struct {
	Clock       time.Time `json:"clock,omitzero"`        // see [certs.Files.Clock]
	Signer      bool      `json:"signer,omitempty"`      // the node has the CA key
	Certificate []byte    `json:"certificate,omitempty"` // in PEM; empty if the current one is good
	Error       string    `json:"error,omitempty"`
}

// openCertificates reads the node's certificate, which may have expired.
func (n *Node) openCertificates(dir string) (err error) {
	o := certs.Options{Dir: dir, Node: n.self.Name, Now: n.o.Now}
	if !n.config.InStream(n.self) {
		o.Data = n.config.DataFolder(n.self)
	}
	if n.certs, err = certs.OpenWith(o); err != nil {
		return err
	}
	n.loadRevocations()
	n.handleVerb(verbRenew, func(request []byte) ([]byte, error) { return json.Marshal(n.sign(request)) })
	n.handleVerb(settings.VerbRequestRenewal, func([]byte) ([]byte, error) {
		return n.certs.RequestRenewal(n.ownHosts())
	})
	n.handleVerb(settings.VerbInstallCertificate, func(text []byte) ([]byte, error) {
		if err := n.install(text); err != nil {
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

// timer fires at intervals of a clock that may jump in either direction.
type timer struct {
	last time.Time
	wait time.Duration
}

func (t *timer) due(now time.Time) bool { return now.Sub(t.last).Abs() >= t.wait }

// watchRenewal renews the node's certificate, and stores the time. It polls, because a timer of the runtime follows
// neither a change of the clock nor a machine's sleep.
func (n *Node) watchRenewal(ctx context.Context) {
	if n.certs == nil {
		return
	}
	routine := timer{n.o.Now().Round(0), firstRoutineRenewal}
	var retry, store timer
	var logged string // the last failure
	for {
		now, needed := n.o.Now().Round(0), n.certs.NeedsRenewal(n.ownHosts())
		if store.due(now) && n.stream == nil && n.directoryInPlace() {
			store = timer{now, storeTimeEvery}
			_ = n.certs.StoreTime() // the journal reports a failing disk
		}
		if routine.due(now) || retry.due(now) && (needed || n.certs.Clock().IsZero()) {
			before := n.certs.Certificate()
			if err := n.renew(ctx); err != nil && needed && ctx.Err() == nil && err.Error() != logged {
				logged = err.Error()
				n.log.Warn("cannot renew this node's certificate", "err", err, "expires", n.certs.Ends().Format(time.DateOnly))
			}
			routine, retry = timer{now, routineRenewalEvery}, timer{now, n.renewalBackoff(retry.wait)}
			if n.certs.Certificate() != before {
				retry, logged = timer{}, ""
			}
		}
		pause := pollUsersEvery + n.node.BeatInterval.UntilBeat(now.Add(pollUsersEvery))
		if n.checkCertificate() != nil {
			pause = time.Second
		}
		select {
		case <-ctx.Done():
			return
		case <-n.certs.Reloaded():
			retry = timer{}
		case <-time.After(pause):
		}
	}
}

// renewalBackoff returns the pause that follows one of last.
func (n *Node) renewalBackoff(last time.Duration) time.Duration {
	limit := maxRenewalDelay
	if n.checkCertificate() != nil {
		limit = maxReconnectDelay // the node is out of service until it succeeds
	}
	return min(max(2*last, time.Second), limit)
}

// renew sends a renewal request to its peers, and installs the certificate that it gets. The node with the CA key does
// so too, to learn whether its clock is ahead, and then signs its own.
func (n *Node) renew(ctx context.Context) error {
	request, err := n.certs.RequestRenewal(n.ownHosts())
	if err != nil {
		return err
	}
	var peersClock time.Time
	err = errNoSigner
	for reply := range n.requestRenewals(ctx, request) {
		if reply.Clock.After(peersClock) {
			peersClock = reply.Clock
		}
		_ = n.certs.ConfirmTime(reply.Clock) // the journal reports a failing disk
		if reply.Signer {
			if err = n.accept(reply); err == nil {
				return nil
			}
		}
	}
	// The request carries this node's clock, and the earlier of both counts.
	if reply := n.signAt(request, peersClock); reply.Signer && ctx.Err() == nil {
		return n.accept(reply)
	}
	return err
}

// requestRenewals sends a request to one peer that is up and known to have the CA key, and then, unless the caller has
// had enough, to all others. It yields the replies as they arrive. A node whose clock is behind asks all at once.
func (n *Node) requestRenewals(ctx context.Context, request []byte) func(func(renewalReply) bool) {
	table := n.node.Members()
	signers := slices.DeleteFunc(table.Signers(), func(name string) bool {
		return !table.Up(name, n.node.Clock.Now()) || !n.listens(name) || n.certs.Clock().IsZero()
	})
	signers = signers[:min(len(signers), 1)]
	others := slices.DeleteFunc(n.peerNames(), func(name string) bool { return slices.Contains(signers, name) })
	return func(yield func(renewalReply) bool) {
		if n.requestRenewalsOf(ctx, signers, request, yield) {
			n.requestRenewalsOf(ctx, others, request, yield)
		}
	}
}

// requestRenewalsOf sends a request to peers concurrently. It reports whether yield wants more replies.
func (n *Node) requestRenewalsOf(ctx context.Context, peers []string, request []byte,
	yield func(renewalReply) bool) bool {
	var wg sync.WaitGroup
	defer wg.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	replies := make(chan *renewalReply, len(peers))
	for _, peer := range peers {
		wg.Go(func() { replies <- n.requestRenewal(ctx, peer, request) })
	}
	for range peers {
		if reply := <-replies; reply != nil && !yield(*reply) {
			return false
		}
	}
	return true
}

// requestRenewal returns the reply of a peer, or nil. It tries a verb, which needs no new connection and also reaches a
// leaf, and then the renewal service, which an expired certificate can use.
func (n *Node) requestRenewal(ctx context.Context, peer string, request []byte) *renewalReply {
	var reply renewalReply
	timeout := n.timeout(peer, renewalTimeout)
	if n.checkCertificate() == nil {
		ctx, cancel := context.WithTimeout(ctx, timeout)
		defer cancel()
		if text, err := n.sendVerb(ctx, peer, verbRenew, request); err == nil && json.Unmarshal(text, &reply) == nil {
			return &reply
		}
	}
	for _, addr := range n.tcpAddrs(peer) {
		if n.callRenewalService(ctx, addr, timeout, request, &reply) == nil {
			return &reply
		}
	}
	return nil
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

func (n *Node) callRenewalService(ctx context.Context, addr string, timeout time.Duration, request []byte,
	reply *renewalReply) error {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	dialer := tls.Dialer{Config: n.certs.RenewalClient()}
	conn, err := dialer.DialContext(ctx, "tcp", addr)
	if err != nil {
		return err
	}
	defer func() { _ = conn.Close() }()
	defer context.AfterFunc(ctx, func() { _ = conn.SetDeadline(time.Unix(1, 0)) })()
	// The line break makes an older node reject the request as a Redis command.
	if _, err := conn.Write(slices.Concat(request, []byte("\r\n"))); err != nil {
		return err
	}
	return json.NewDecoder(io.LimitReader(conn, maxRenewalSize)).Decode(reply)
}

// serveRenewal answers one request on a connection to [certs.RenewalService].
func (n *Node) serveRenewal(conn net.Conn) {
	var request json.RawMessage
	if json.NewDecoder(io.LimitReader(conn, maxRenewalSize)).Decode(&request) == nil {
		_ = json.NewEncoder(conn).Encode(n.sign(request)) // the peer repeats its request
	}
}

func (n *Node) sign(request []byte) renewalReply { return n.signAt(request, n.certs.Clock()) }

// signAt answers a renewal request. See [certs.Authority.Renew] for clock.
func (n *Node) signAt(request []byte, clock time.Time) renewalReply {
	authority, err := certs.LoadAuthority(n.config.TLSFolder())
	reply := renewalReply{Clock: n.certs.Clock(), Signer: !errors.Is(err, fs.ErrNotExist)}
	if err == nil {
		reply.Certificate, err = n.renewMember(authority, request, clock)
	} else {
		err = errors.New("cannot read the CA key") // anybody may send a request, so reveal no path
	}
	if err != nil && reply.Signer {
		reply.Error = fmt.Sprintf("%s: %v", n.self.Name, err)
	}
	return reply
}

func (n *Node) renewMember(authority *certs.Authority, request []byte, clock time.Time) ([]byte, error) {
	renewal, err := n.certs.VerifyRenewal(request)
	if err != nil {
		return nil, err
	}
	name := renewal.Certificate.Subject.CommonName
	if !slices.Contains(n.node.Members().View().Names(), name) {
		return nil, fmt.Errorf("%s is not a member of the cluster", name)
	}
	hosts, err := setup.CertifiedHosts(n.config, name)
	if err != nil {
		n.log.Warn("renewing a certificate without the shared names", "err", err)
	}
	return authority.Renew(renewal, hosts, clock)
}

// accept installs the certificate in a signer's reply, if there is one.
func (n *Node) accept(reply renewalReply) error {
	switch {
	case reply.Error != "":
		return errors.New(reply.Error)
	case reply.Certificate == nil:
		return nil
	}
	return n.install(reply.Certificate)
}

func (n *Node) install(text []byte) error {
	saved, err := n.certs.Install(text)
	if err != nil {
		return err
	}
	n.log.Info("renewed this node's certificate", "expires", n.certs.Ends().Format(time.DateOnly))
	if !saved {
		n.log.Warn("cannot save the renewed certificate: the node must renew it again after a restart")
	}
	return nil
}

// caKey returns [events.Info.CAKey].
func (n *Node) caKey() string {
	if n.certs.HasAuthorityKey() {
		return events.CAKeyPresent
	}
	return events.CAKeyAbsent
}
