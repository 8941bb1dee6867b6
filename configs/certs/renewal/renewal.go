// Package renewal keeps the certificates of a running node current: it renews the node's own, signs those of its peers
// if it has the CA key, and enforces revocations. Read renewal.go first. service.go has the port for nodes whose
// certificate has expired, and standing.go tells a node that its own key was revoked.
//
// If the tls directory is read-only, a renewed certificate is saved in the data directory, and the newer of the two is
// used. An expired certificate is accepted only for a renewal request, which every node answers on its TCP port. A
// signer, which is a node with the CA key, signs a new certificate. Other nodes can only pass on one that dht certs has
// signed in advance.
//
// # Wrong clocks
//
// A machine whose clock is behind, such as a Raspberry Pi in 1970, verifies certificates as of a time that it knows to
// have passed: when its own certificate was issued, or the last time that its node stored. It also accepts certificates
// that were issued later.
//
// A certificate is dated by the earlier of two clocks, the requester's and the signer's. A clock that is behind could
// thus shorten its life, so it must not expire before the old certificate. The exception is an old one that starts in
// the future, because its dates are wrong.
//
// A node's clock is in one of three states:
//
//   - Trusted: it shows no time before one that is known to have passed.
//   - Behind: it shows a time before the start of the CA.
//   - In doubt: it is between the two. It may be behind, or it may be right and have been ahead earlier.
//
// Every reply to a renewal request carries the peer's clock. A clock in doubt is trusted again in either of two cases:
//
//   - It agrees with the clock of one peer that trusts its own.
//   - It agrees with the clocks of all peers that have replied, and these include every listening node (any node but a
//     leaf). This is for a cluster whose clocks were all ahead, so that no node trusts its own.
//
// A certificate that starts in the future is then signed again.
package renewal

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"time"

	"dht/configs/certs"
	"dht/events/util/times"
)

// Verb is the management verb that carries a renewal request.
const Verb = "renew"

const (
	renewalTimeout = 5 * time.Second // on a fast link
	// A node also sends routine requests, when it sees no need for a renewal. It may need one without knowing: its
	// clock may be wrong, or there may be a new shared name, a host name that the certificates of all nodes must list.
	firstRoutineRenewal = time.Minute
	routineRenewalEvery = 24 * time.Hour

	// The limits of the pause between retries: normally, while the certificate is invalid, and while the clock is in
	// doubt. See [Renewer.nextRetryDelay].
	maxRetryDelay        = time.Hour
	maxRetryDelayInvalid = 5 * time.Second
	maxRetryDelayInDoubt = 15 * time.Second

	storeTimeEvery = time.Hour
)

// errNoSigner means that no node that has answered has the CA key.
var errNoSigner = errors.New("no node with the CA key can be reached")

// Renewer plays both sides of a renewal for one node. [Renewer.Run] requests the node's own certificate, while
// [Renewer.Handle] and [Renewer.Serve] answer the requests of peers. It signs only for the key that a node already has,
// and not for nodes that have left.
//
// All fields must be set before its first use, and not modified afterwards.
type Renewer struct {
	Name   string // of the node
	Dir    string // the certificate directory
	Files  *certs.Files
	Logger *slog.Logger

	Now       func() time.Time                  // the machine's clock
	UntilPoll func(now time.Time) time.Duration // the pause between checks of the certificate
	Check     func() error                      // fails if the certificate has expired or was revoked
	CanStore  func() bool                       // reports whether the data directory may be written
	Hosts     func() []string                   // the hosts at which the node is reached

	Replaced  func()                    // called when the directory holds another CA
	Deposited func(keyID string) []byte // a certificate that dht certs has left for a key, or nil

	Members        func() []string                     // including those that may rejoin by themselves
	Known          func(node string) bool              // reports whether a node is known to have been a member
	Signers        func() []string                     // the reachable peers that have the CA key
	Addrs          func(peer string) []string          // the TCP addresses at which a peer may be
	CertifiedHosts func(node string) ([]string, error) // the hosts that a node's certificate must list
	Timeout        func(peer string, base time.Duration) time.Duration
	Send           func(ctx context.Context, peer, verb string, body []byte) ([]byte, error)
}

// timer is due once the clock differs from last by wait, in either direction, because the clock may jump. The zero
// value is due at once.
type timer struct {
	last time.Time
	wait time.Duration
}

func (t *timer) due(now time.Time) bool { return now.Sub(t.last).Abs() >= t.wait }

// Run renews the node's certificate when that is needed. It also saves the current time regularly, so that the node can
// later notice that its clock is behind. It returns when ctx is done, or the directory holds another CA.
//
// Run polls, because a timer of the runtime follows neither a change of the clock nor a machine's sleep.
func (r *Renewer) Run(ctx context.Context) {
	// Three timers decide what a pass does:
	//
	//   - routineTimer: send a request, whether or not one is needed.
	//   - retryTimer: send a request if one is needed. Its wait grows with each request that achieves nothing.
	//   - storeTimer: save the time.
	//
	// Round(0) drops the monotonic reading, so that they follow the wall clock.
	routineTimer := timer{r.Now().Round(0), firstRoutineRenewal}
	var retryTimer, storeTimer timer
	var loggedErr string // the last failure

	for !r.Files.Replaced() {
		now := r.Now().Round(0)
		needsRenewal := r.Files.NeedsRenewal(r.Hosts())

		if storeTimer.due(now) && r.CanStore() {
			storeTimer = timer{now, storeTimeEvery}
			_ = r.Files.StoreTime() // the journal reports a failing disk
		}

		// A request is also needed while the node does not trust its clock, because the replies may show that
		// the clock is right.
		neededNow := retryTimer.due(now) && (needsRenewal || !r.trustsClock())
		if routineTimer.due(now) || neededNow {
			oldCertificate := r.Files.Certificate()
			trustedBefore := r.trustsClock()
			err := r.renew(ctx)

			// Log each failure once. The failure of a routine request matters only if the key was revoked.
			matters := needsRenewal || errors.Is(err, certs.ErrRevoked)
			if err != nil && matters && ctx.Err() == nil && err.Error() != loggedErr {
				loggedErr = err.Error()
				r.Logger.Warn("cannot renew this node's certificate", "err", err,
					"expires", r.Files.Ends().Format(time.DateOnly))
			}

			routineTimer = timer{now, routineRenewalEvery}
			retryTimer = timer{now, r.nextRetryDelay(retryTimer.wait)}
			renewed := r.Files.Certificate() != oldCertificate
			clockConfirmed := !trustedBefore && r.trustsClock()
			if renewed || clockConfirmed {
				retryTimer = timer{}
				loggedErr = ""
			}
		}

		pause := r.UntilPoll(now)
		// The node is out of service until it has a valid certificate.
		if r.Check() != nil {
			pause = min(pause, time.Second)
		}
		select {
		case <-ctx.Done():
			return
		case <-r.Files.Reloaded():
			retryTimer = timer{}
		case <-time.After(pause):
		}
	}
	r.Replaced()
}

// trustsClock reports whether the clock is trusted, as opposed to behind or in doubt.
func (r *Renewer) trustsClock() bool { return !r.Files.Clock().IsZero() }

// doubtsClock reports whether the clock is in doubt, the only state from which peers can restore trust in it.
func (r *Renewer) doubtsClock() bool { return r.Files.MayHaveBeenAhead() }

// nextRetryDelay returns the pause before the next retry, given the previous pause. It doubles, from a second up to a
// limit that depends on how urgent the request is.
func (r *Renewer) nextRetryDelay(last time.Duration) time.Duration {
	limit := maxRetryDelay
	if r.Check() != nil {
		limit = maxRetryDelayInvalid // the node is out of service until it succeeds
	} else if r.doubtsClock() {
		limit = maxRetryDelayInDoubt // it may take the certificates of its peers for expired
	}
	return min(max(2*last, time.Second), limit)
}

// renew makes one attempt to renew the node's certificate, and to confirm its clock. It tries the peers first, and this
// node's own CA key last, because the replies show whether this node's clock is ahead.
//
// It returns the result of the last reply that was from a signer or had a certificate, or else errNoSigner. For a
// revoked key it returns [certs.ErrRevoked].
func (r *Renewer) renew(ctx context.Context) error {
	request, err := r.Files.RequestRenewal(r.Hosts())
	if err != nil {
		return err
	}

	result := errNoSigner
	wallClocks := map[string]time.Time{} // by peer, trusted or not
	var latestTrusted time.Time          // of the peers that trust their clocks
	for reply := range r.peerReplies(ctx, request) {
		if reply.Revoked {
			return fmt.Errorf("%w: on the machine with the CA key, run dht invite %s", certs.ErrRevoked, r.Name)
		}
		wallClocks[reply.from] = reply.Wall
		latestTrusted = times.Later(latestTrusted, reply.Clock)

		// One peer that trusts its clock is enough to confirm this node's. Any other sends a zero Clock.
		_ = r.Files.ConfirmTime(reply.Clock) // the journal reports a failing disk

		if reply.Signer || reply.Certificate != nil {
			result = r.installFrom(reply)
			if result == nil && !r.doubtsClock() { // no further reply is needed to confirm the clock
				return nil
			}
		}
	}
	r.confirmClockByAll(wallClocks)

	// Sign with this node's own CA key, if it has one. As a check on its clock, the peers' time serves as the signer's.
	// If no peer trusts its clock, that time is zero, and this node's clock alone dates the certificate.
	if own := r.answerAt(request, latestTrusted); own.Signer && ctx.Err() == nil {
		return r.installFrom(own)
	}
	return result
}

// confirmClockByAll confirms the node's clock if every listening peer has replied, and it agrees with the clocks of all
// replies, trusted or not. This is for a cluster whose clocks were all ahead.
func (r *Renewer) confirmClockByAll(clocks map[string]time.Time) {
	for _, name := range r.Members() {
		// Only a listening node has addresses.
		if _, replied := clocks[name]; !replied && name != r.Name && len(r.Addrs(name)) > 0 {
			return
		}
	}
	_ = r.Files.ConfirmTime(slices.Collect(maps.Values(clocks))...)
}

// peerReplies sends a request to the peers, and yields the replies as they arrive. It begins with one reachable signer,
// and goes on to all other members only if the caller's loop continues. A node that does not trust its clock sends to
// all at once.
func (r *Renewer) peerReplies(ctx context.Context, request []byte) func(func(Reply) bool) {
	var signers []string
	if r.trustsClock() {
		signers = r.Signers()
	}
	signers = signers[:min(len(signers), 1)]
	others := slices.DeleteFunc(slices.Clone(r.Members()), func(name string) bool {
		return name == r.Name || slices.Contains(signers, name)
	})

	return func(yield func(Reply) bool) {
		if r.sendToEach(ctx, signers, request, yield) {
			r.sendToEach(ctx, others, request, yield)
		}
	}
}

// sendToEach sends a request to peers concurrently. It reports whether yield wants more replies.
func (r *Renewer) sendToEach(ctx context.Context, peers []string, request []byte, yield func(Reply) bool) bool {
	var wg sync.WaitGroup
	defer wg.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()

	replies := make(chan *Reply, len(peers))
	for _, peer := range peers {
		wg.Go(func() { replies <- r.sendTo(ctx, peer, request) })
	}
	for range peers {
		if reply := <-replies; reply != nil && !yield(*reply) {
			return false
		}
	}
	return true
}

// sendTo returns the reply of a peer, or nil. While the node's certificate is valid, it first sends [Verb], which needs
// no new connection and also reaches a leaf. It falls back to the renewal service, which accepts an expired
// certificate.
func (r *Renewer) sendTo(ctx context.Context, peer string, request []byte) *Reply {
	reply := Reply{from: peer}
	timeout := r.Timeout(peer, renewalTimeout)
	if r.Check() == nil {
		ctx, cancel := context.WithTimeout(ctx, timeout)
		defer cancel()
		if text, err := r.Send(ctx, peer, Verb, request); err == nil && json.Unmarshal(text, &reply) == nil {
			return &reply
		}
	}

	for _, addr := range r.Addrs(peer) {
		if call(ctx, r.Files, addr, timeout, request, &reply) == nil {
			return &reply
		}
	}
	return nil
}

// Handle answers a request that was sent with [Verb].
func (r *Renewer) Handle(request []byte) ([]byte, error) { return json.Marshal(r.answer(request)) }

// answer answers the renewal request of a peer.
func (r *Renewer) answer(request []byte) Reply { return r.answerAt(request, r.Files.Clock()) }

// answerAt answers a renewal request, with a certificate if it can. clock is used as the signer's time; see
// [certs.Authority.Renew].
func (r *Renewer) answerAt(request []byte, clock time.Time) Reply {
	authority, keyErr := certs.LoadAuthority(r.Dir)
	reply := Reply{Node: r.Name, Clock: r.Files.Clock(), Wall: r.Now(), Signer: !errors.Is(keyErr, fs.ErrNotExist),
		Expired: r.Now().After(r.Files.Ends()), NotMember: !slices.Contains(r.Members(), r.Name)}

	renewal, err := r.Files.VerifyRenewal(request)
	switch {
	case err != nil:
		reply.Revoked = errors.Is(err, certs.ErrRevoked)
	case !reply.Signer:
		// Without the CA key, this node can only pass on a certificate that dht certs has signed in advance.
		if text := r.Deposited(certs.KeyID(renewal.Certificate)); renewal.ExtendedBy(text) {
			reply.Certificate = text
		}
	case keyErr != nil:
		err = errors.New("cannot read the CA key") // anybody may send a request, so reveal no path
	default:
		reply.Certificate, err = r.renewMember(authority, renewal, clock)
	}

	if err != nil && reply.Signer { // the requester heeds only the errors of signers
		reply.Error = fmt.Sprintf("%s: %v", r.Name, err)
	}
	return reply
}

// HasLeft reports whether a node is a former member, which gets no certificate. An unknown node does not count as
// having left, because this node may have been restored from a backup that is older than that node's join.
func (r *Renewer) HasLeft(node string) bool {
	return !slices.Contains(r.Members(), node) && r.Known(node)
}

// renewMember signs a verified request, unless its node has left. It returns nil if the current certificate is good.
func (r *Renewer) renewMember(authority *certs.Authority, renewal *certs.Renewal, clock time.Time) ([]byte, error) {
	name := renewal.Certificate.Subject.CommonName
	if r.HasLeft(name) {
		return nil, fmt.Errorf("%s is not a member of the cluster", name)
	}
	hosts, err := r.CertifiedHosts(name)
	if err != nil {
		r.Logger.Warn("renewing a certificate without the shared names", "err", err)
	}
	return authority.Renew(renewal, hosts, clock)
}

// installFrom installs the certificate in a reply, or returns the reply's error. A reply with neither means that the
// current certificate is good.
func (r *Renewer) installFrom(reply Reply) error {
	switch {
	case reply.Error != "":
		return errors.New(reply.Error)
	case reply.Certificate == nil:
		return nil
	}
	return r.Install(reply.Certificate)
}

// Install makes a renewed certificate in PEM the node's own.
func (r *Renewer) Install(text []byte) error {
	saved, err := r.Files.Install(text)
	if err != nil {
		return err
	}
	r.Logger.Info("renewed this node's certificate", "expires", r.Files.Ends().Format(time.DateOnly))
	if !saved {
		r.Logger.Warn("cannot save the renewed certificate: the node must renew it again after a restart")
	}
	return nil
}
