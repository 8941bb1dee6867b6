package host

import (
	"context"
	"encoding/json"
	"fmt"
	"log/slog"
	"os"
	"reflect"
	"sync"
	"time"

	"dht/configs"
	"dht/configs/remembered"
	"dht/events"
	"dht/nodes/settings"
	"dht/nodes/store"
)

// The settings are the users, revocations, addresses and options of a cluster. Any node may edit them, and the nodes
// merge their edits without needing a majority; see package settings. This file loads the settings, exchanges them with
// the peers, and settles them after each change. To settle them is to put them into effect and to save them.

// settingsFile is the state of the file in which a node saves its settings.
type settingsFile struct {
	saveMu     sync.Mutex       // guards what follows, and orders the writes of the file
	saved      remembered.State // what the file holds
	ownAddress string           // see [remembered.State.OwnAddress]

	backedUp string // the digest of the settings at the last attempt to back them up
	noBackup bool   // that attempt failed
}

// backUp copies changed settings to the directory with the CA key. It warns only of the first of several failures in a
// row. saveMu must be held.
func (f *settingsFile) backUp(c *configs.Config, node string, s *settings.Store, log *slog.Logger) {
	if digest := s.Digest(); digest != f.backedUp {
		err := remembered.BackUp(c, node, s.Entries())
		if err != nil && !f.noBackup {
			log.Warn("the directory with the CA key lacks the current users and revocations: "+
				"back up the data directory too", "err", err)
		}
		f.backedUp = digest
		f.noBackup = err != nil
	}
}

// loadSettings reads the settings from the data directory. A node with its journal in a stream has no such directory,
// and gets its saved settings from loadFromJournal instead.
func (n *Node) loadSettings() (err error) {
	file := &n.settingsFile
	dir := n.config.DataFolder(n.self)
	if _, err := os.ReadDir(dir); err == nil && !n.config.InStream(n.self) { // the store reports a bad directory
		file.saved, err = remembered.Load(dir)
		if err != nil {
			return err
		}
	}

	n.settings, err = settings.Restore(file.saved.Saved, n.o.Now)
	if err != nil {
		return err
	}
	if err := remembered.CombineBackup(n.config, n.self.Name, n.settings); err != nil {
		n.log.Warn("ignoring the copy of the settings beside the cluster file", "err", err)
	}

	n.replicator = settings.NewReplicator(settings.ReplicatorOptions{
		Store: n.settings, Peers: func() []string { return n.node.PeerNames() }, Send: n.verbs.send, Logger: n.log,
		Down:  func() []string { return n.node.Members().Down(n.node.Clock.Now()) },
		Apply: func() { _ = n.settleSettings() }, // watchSettings reports and retries a failure to save
	}, n.verbs.handle)
	n.life.addWatchers(n.watchSettings, n.syncSettings)
	return nil
}

// settleSettings puts the settings into effect, and saves them if they have changed. They take effect even if they
// cannot be saved.
func (n *Node) settleSettings() error {
	file := &n.settingsFile
	file.saveMu.Lock()
	defer file.saveMu.Unlock()

	n.applyUsers()
	if age, stated := retention(n.settings, n.config); stated { // an absent setting must not delete history
		n.journal.KeepHistory(age, historySize(n.settings, n.config))
	}

	file.backUp(n.config, n.self.Name, n.settings, n.log)
	state := remembered.State{
		Saved:      n.settings.Saved(),
		Epoch:      n.node.Map().Epoch(),
		Members:    n.node.Members().View().Names(),
		OwnAddress: file.ownAddress,
		Node:       n.self.Name,
		Maps:       n.journal.Maps(),
	}
	if m := n.node.Map(); len(state.Maps) == 0 && m.Epoch() > n.config.Epoch {
		state.Adopted = new(m.Cluster())
	}
	if reflect.DeepEqual(state, file.saved) {
		return nil
	}
	// If the data directory was removed or replaced, do not save: the path no longer leads to this node's open store.
	if !n.journal.inStream() && !n.journal.isInPlace() {
		return nil
	}

	if n.journal.inStream() {
		if err := saveToJournal(n.journal.Journal, state.Saved); err != nil {
			return err
		}
	} else if err := state.Save(n.config.DataFolder(n.self)); err != nil {
		return err
	}
	file.saved = state
	return nil
}

// watchSettings settles the settings after each change, and sends the node's own edits to its peers.
func (n *Node) watchSettings(ctx context.Context) {
	for failing := false; ; {
		// Take the channels before settling, so that no change is missed.
		changed := n.settings.Changed()
		mapChanged := n.node.MapChanged()
		// The store keeps earlier maps for as long as a change of the map is moving keys.
		moving := len(n.journal.Maps()) > 1
		n.record.noteMaps(n.node)
		err := n.settleSettings()
		if err != nil && !failing {
			n.log.Warn("the settings are in effect, but would be lost in a restart", "err", err)
		}

		var retry <-chan time.Time
		failing = err != nil
		if failing {
			retry = time.After(events.LeafInterval.Duration())
		} else if moving { // nothing signals the end of a map change
			retry = time.After(n.node.UntilHeartbeat())
		}

		// A clone of this node may have replaced its addresses in the settings. If so, publish them again.
		n.reclaimAddresses(ctx)
		if edits := n.settings.TakeEdits(); len(edits) > 0 {
			n.replicator.Spread(ctx, edits)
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

// syncSettings learns what has changed while the node was off, in the cluster and in the users file. It then admits
// logins, and keeps the settings equal to those of the peers.
func (n *Node) syncSettings(ctx context.Context) {
	if n.users != nil {
		n.replicator.Fetch(ctx, func() bool { return n.meeting.checkPeersMet() == nil })
		n.usersFile.importChanges()
		_ = n.settleSettings() // also if the file is ignored
		n.users.Admit()
	}
	n.replicator.Run(ctx)
}

// loadFromJournal loads what saveToJournal has saved, if anything, and then opens the users file. users may be nil.
func loadFromJournal(j *store.Journal, s *settings.Store, users *usersFile) error {
	if j.Settings() == nil {
		return nil
	}
	var saved settings.Saved
	if err := json.Unmarshal(j.Settings(), &saved); err != nil {
		return fmt.Errorf("read the settings in %s: %w", j.Name(), err)
	}
	if err := s.Load(saved); err != nil || users == nil {
		return err
	}
	return users.open("")
}

// saveToJournal saves the settings of a node without a data directory. It waits only briefly, because a node must be
// able to stop while the NATS servers are down.
func saveToJournal(j *store.Journal, s settings.Saved) error {
	const maxBytes = 512 << 10 // they share a NATS message with the rest of the metadata
	text, _ := json.Marshal(s) // the values are valid JSON
	if len(text) > maxBytes {
		return fmt.Errorf("%w: the settings have %d bytes, and a stream holds %d", events.ErrTooLarge, len(text), maxBytes)
	}

	done := make(chan error, 1)
	j.SaveSettings(text, func(err error) { done <- err })
	select {
	case err := <-done:
		return err
	case <-time.After(time.Second):
		return fmt.Errorf("save the settings: %w from %s", events.ErrUnreachable, j.Name())
	}
}
