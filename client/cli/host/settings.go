package host

import (
	"context"
	"encoding/json"
	"fmt"
	"os"
	"reflect"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"dht/configs/remembered"
	"dht/events"
	"dht/nodes/settings"
)

// replication is the state with which a node saves its settings and keeps them equal to those of its peers.
//
// A node offers its own edits to all peers at once. Whatever that misses is found by the digest in heartbeats, and
// repaired by an exchange of all entries with one such peer at a time.
type replication struct {
	caughtUp   atomic.Bool
	mismatches chan struct{} // signals that differing is not empty

	published atomic.Pointer[settings.Node] // this process's addresses

	mu        sync.Mutex      // guards differing
	differing map[string]bool // peers whose latest heartbeat had another digest

	saveMu sync.Mutex       // guards what follows, and orders the writes of the file
	saved  remembered.State // what the file holds
	own    string           // see [remembered.State.OwnAddress]
}

const (
	// spreadTimeout is how long a node waits for its peers before it answers a change. It does not follow their links,
	// because the caller may be near and impatient. A peer that misses it still gets the change.
	spreadTimeout = 1500 * time.Millisecond
	// maxExchanges limits the concurrent exchanges of all entries. One usually makes the others unnecessary.
	maxExchanges = 3
)

// loadSettings reads the settings from the data directory. A node with a journal in a stream has none, and starts with
// empty settings.
func (n *Node) loadSettings() (err error) {
	r := &n.replication
	r.mismatches, r.differing = make(chan struct{}, 1), map[string]bool{}
	dir := n.config.DataFolder(n.self)
	if _, err := os.ReadDir(dir); err == nil && !n.config.InStream(n.self) { // the store reports a bad directory
		if r.saved, err = remembered.Load(dir); err != nil {
			return err
		}
	}
	if n.settings, err = settings.Restore(r.saved.Snapshot, n.o.Now); err != nil {
		return err
	}
	n.handleVerb(settings.VerbRead, func([]byte) ([]byte, error) { return json.Marshal(n.settings.Snapshot()) })
	n.handleVerb(settings.VerbChange, n.handleChange)
	n.handleVerb(settings.VerbExchange, n.handleExchange)
	n.handleVerb(settings.VerbOffer, n.handleOffer)
	return nil
}

// settleSettings puts the settings into effect, and saves them if they have changed. They take effect even if they
// cannot be saved.
func (n *Node) settleSettings() error {
	r := &n.replication
	r.saveMu.Lock()
	defer r.saveMu.Unlock()
	n.applyUsers()
	state := remembered.State{Snapshot: n.settings.Snapshot(), Epoch: n.node.Map().Epoch(),
		Members: n.node.Members().View().Names(), OwnAddress: r.own}
	if n.stream != nil || reflect.DeepEqual(state, r.saved) || !n.directoryInPlace() {
		return nil
	}
	if err := state.Save(n.config.DataFolder(n.self)); err != nil {
		return err
	}
	r.saved = state
	return nil
}

// watchSettings settles the settings after each change, and sends the node's own edits to its peers.
func (n *Node) watchSettings(ctx context.Context) {
	for failing := false; ; {
		changed, mapChanged := n.settings.Changed(), n.node.MapChanged()
		err := n.settleSettings()
		if err != nil && !failing {
			n.log.Warn("the settings are in effect, but would be lost in a restart", "err", err)
		}
		var retry <-chan time.Time
		if failing = err != nil; failing {
			retry = time.After(events.LeafInterval.Duration())
		}
		n.reclaimAddresses(ctx)
		if edits := n.settings.TakeEdits(); len(edits) > 0 {
			n.spreadSettings(ctx, edits)
		}
		select {
		case <-changed:
		case <-mapChanged:
		case <-retry:
		case <-ctx.Done():
			_ = n.settleSettings() // the last change may be unsaved; the peers have it, too
			return
		}
	}
}

// notePeerSettings is called with the digest in each heartbeat of a peer.
func (n *Node) notePeerSettings(peer, digest string) {
	if digest == n.settings.Digest() || !slices.Contains(n.peerNames(), peer) {
		return
	}
	r := &n.replication
	r.mu.Lock()
	defer r.mu.Unlock()
	r.differing[peer] = true
	select {
	case r.mismatches <- struct{}{}:
	default:
	}
}

// takeDiffering returns a random one of the peers whose settings differ, if any, and forgets them all.
func (r *replication) takeDiffering() (peers []string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for peer := range r.differing {
		peers = []string{peer}
	}
	clear(r.differing)
	return peers
}

// syncSettings catches up with the peers, then exchanges settings with those that differ, twice a second at most.
func (n *Node) syncSettings(ctx context.Context) {
	n.catchUp(ctx)
	for {
		select {
		case <-ctx.Done():
			return
		case <-n.replication.mismatches:
		}
		if sleep(ctx, events.BeatEvery/10) != nil { // the other heartbeats of this second arrive meanwhile
			return
		}
		n.exchangeWith(ctx, n.replication.takeDiffering(), nil)
		if sleep(ctx, events.BeatEvery*4/10) != nil {
			return
		}
	}
}

// catchUp learns what has changed while the node was off, in the cluster and in the users file, and then admits logins.
func (n *Node) catchUp(ctx context.Context) {
	defer n.replication.caughtUp.Store(true)
	if n.users == nil {
		return
	}
	n.fetchSettings(ctx)
	n.importUsers()
	n.users.Admit()
}

// fetchSettings returns once the node has the settings of a peer that has caught up, or of all that it can reach.
func (n *Node) fetchSettings(ctx context.Context) {
	ctx, done := context.WithCancel(ctx)
	defer done()
	for remaining := n.peerNames(); ; {
		met := n.checkPeersMet() == nil
		down := n.node.Members().Down(n.node.Clock.Now())
		up := slices.DeleteFunc(slices.Clone(remaining), func(name string) bool { return slices.Contains(down, name) })
		reached := n.exchangeWith(ctx, up, done)
		remaining = slices.DeleteFunc(remaining, func(name string) bool { return slices.Contains(reached, name) })
		if met || len(remaining) == 0 || sleep(ctx, 20*time.Millisecond) != nil {
			return
		}
	}
}

// peerNames returns the other members, including those that are leaving.
func (n *Node) peerNames() []string {
	return slices.DeleteFunc(slices.Clone(n.node.Members().View().Names()),
		func(name string) bool { return name == n.self.Name })
}

// spreadSettings offers entries to all peers, and returns those that it did not reach in time.
func (n *Node) spreadSettings(ctx context.Context, entries settings.Entries) (missed []string) {
	ctx, cancel := context.WithTimeout(ctx, spreadTimeout)
	defer cancel()
	reached := n.forPeers(n.peerNames(), func(peer string) error {
		_, err := n.offer(ctx, peer, entries)
		return err
	})
	return slices.DeleteFunc(n.peerNames(), func(name string) bool { return slices.Contains(reached, name) })
}

// exchangeWith compares digests with peers concurrently, and exchanges all entries with those that differ. It returns
// the peers with which it succeeded. If onCaughtUp is not nil, it is called for each one that has caught up itself.
func (n *Node) exchangeWith(ctx context.Context, peers []string, onCaughtUp func()) (reached []string) {
	slots := make(chan struct{}, maxExchanges)
	return n.forPeers(peers, func(peer string) error {
		answer, err := n.offer(ctx, peer, nil)
		if err != nil {
			return err
		}
		slots <- struct{}{}
		defer func() { <-slots }()
		if answer.Digest != n.settings.Digest() {
			answer.CaughtUp, err = n.exchange(ctx, peer)
		}
		_ = n.settleSettings() // watchSettings reports and retries a failure to save
		if err == nil && answer.CaughtUp && onCaughtUp != nil {
			onCaughtUp()
		}
		return err
	})
}

// forPeers calls send for each peer concurrently, and returns those for which it succeeded.
func (n *Node) forPeers(peers []string, send func(peer string) error) (reached []string) {
	errs := make([]error, len(peers))
	var wg sync.WaitGroup
	for i, peer := range peers {
		wg.Go(func() { errs[i] = send(peer) })
	}
	wg.Wait()
	for i, err := range errs {
		if err != nil {
			n.log.Debug("cannot exchange settings", "peer", peers[i], "err", err)
			continue
		}
		reached = append(reached, peers[i])
	}
	return reached
}

// offer sends entries to a peer.
func (n *Node) offer(ctx context.Context, peer string, entries settings.Entries) (answer settings.Offered, err error) {
	err = n.sendEntries(ctx, peer, settings.VerbOffer, entries, &answer)
	return answer, err
}

// exchange makes the settings of this node and a peer equal. It reports whether the peer has caught up itself.
func (n *Node) exchange(ctx context.Context, peer string) (caughtUp bool, err error) {
	var answer settings.Exchanged
	if err := n.sendEntries(ctx, peer, settings.VerbExchange, n.settings.Entries(), &answer); err != nil {
		return false, err
	}
	return answer.CaughtUp, n.settings.Merge(answer.Newer)
}

// sendEntries sends a verb whose body is entries, and decodes its result into answer.
func (n *Node) sendEntries(ctx context.Context, peer, verb string, entries settings.Entries, answer any) error {
	if ctx.Err() != nil {
		return context.Cause(ctx)
	}
	body, _ := json.Marshal(entries) // the values are valid JSON
	text, err := n.sendVerb(ctx, peer, verb, body)
	if err != nil {
		return err
	}
	if err := json.Unmarshal(text, answer); err != nil {
		return fmt.Errorf("decode the settings of %s: %w", peer, err)
	}
	return nil
}

// merge merges the entries in the body of a verb, and returns them.
func (n *Node) merge(body []byte) (entries settings.Entries, err error) {
	if err := json.Unmarshal(body, &entries); err != nil {
		return nil, fmt.Errorf("%w: decode settings: %v", events.ErrBadRequest, err)
	}
	if err := n.settings.Merge(entries); err != nil {
		return nil, err
	}
	_ = n.settleSettings() // watchSettings reports and retries a failure to save
	return entries, nil
}

func (n *Node) handleExchange(body []byte) ([]byte, error) {
	caughtUp := n.replication.caughtUp.Load()
	theirs, err := n.merge(body)
	if err != nil {
		return nil, err
	}
	return json.Marshal(settings.Exchanged{Newer: n.settings.Newer(theirs), CaughtUp: caughtUp})
}

func (n *Node) handleOffer(body []byte) ([]byte, error) {
	caughtUp := n.replication.caughtUp.Load()
	if _, err := n.merge(body); err != nil {
		return nil, err
	}
	return json.Marshal(settings.Offered{Digest: n.settings.Digest(), CaughtUp: caughtUp})
}

func (n *Node) handleChange(body []byte) ([]byte, error) {
	entries, err := n.merge(body)
	if err != nil {
		return nil, err
	}
	return json.Marshal(settings.Spread{Missed: n.spreadSettings(context.Background(), entries)})
}
