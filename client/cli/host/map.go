package host

import (
	"context"
	"fmt"
	"path/filepath"
	"slices"

	"dht/configs"
	"dht/configs/setup"
	"dht/events"
	"dht/events/util/shellword"
	"dht/nodes/placement"
	"dht/nodes/store"
)

// startingMap returns the map of the cluster file, or a newer one that the store lacks; see Adopted in package
// remembered.
func (n *Node) startingMap() (*placement.Map, error) {
	if adopted := n.settingsFile.saved.Adopted; adopted != nil && adopted.Epoch > n.config.Epoch {
		return placement.Parse(*adopted)
	}
	return n.config.Map()
}

// loadMaps returns the current cluster map and the earlier ones still in use. It prefers the stored maps to file,
// because the cluster may have changed since the cluster file was written. earlier is nil if those maps are unknown.
// recorded are the maps in the record of the machine, if any.
func (n *Node) loadMaps(file *placement.Map, recorded []*placement.Map) (m *placement.Map, earlier []*placement.Map,
	err error) {
	if len(recorded) > 0 && n.lacksMap(file, recorded[0]) {
		if err := n.journal.SetMaps(recorded[0].ID(), clustersOf(recorded)); err != nil {
			return nil, nil, fmt.Errorf("store the cluster map of %s: %w", n.self.Name, err)
		}
	}

	known, err := placement.ParseAll(n.journal.Maps())
	switch {
	case err != nil:
		return nil, nil, fmt.Errorf("cluster map in the data directory of %s: %w", n.self.Name, err)
	case len(known) == 0 && n.config.Machine(n.self.Name).SettledMap == file.ID():
		return file, []*placement.Map{}, nil // the store is new, but the record of the machine has outlived the old one
	case len(known) == 0:
		return file, nil, nil
	}

	m = known[0]
	switch isMember := m.Index(n.self.Name) >= 0; {
	case m.Epoch() > file.Epoch():
		n.log.Info("the cluster has a newer map than the file",
			"file", n.config.File, "epoch", file.Epoch(), "current", m.Epoch())
	case m.ID() != file.ID() && isMember && len(n.o.Maps) == 0:
		n.log.Warn("the cluster file lists other nodes than the cluster map, which stays in use",
			"to change the map", setup.ApplyCommand(n.config))
	}
	return m, known[1:], nil
}

// editedRulesAdvice says how to put an edit of the cluster file into effect while the node refuses to start with it.
func editedRulesAdvice(c *configs.Config) string {
	const keysMove = "The keys then move to their new owners"
	isExposed := func(n configs.Node) bool { return len(n.Exposed()) > 0 }

	// A higher epoch changes the map without a vote, which is safe only if all nodes start from the same file.
	switch {
	case c.File == configs.Default:
		return fmt.Sprintf("to use the new rules, set epoch = %d in configs/three.toml, run go install . again, and start "+
			"all nodes. %s", c.Epoch+1, keysMove)
	case !slices.ContainsFunc(c.Nodes, isExposed) && len(c.NATS) == 0:
		return fmt.Sprintf("to use the new rules, stop all nodes, set epoch = %d in %s, and start them again. %s",
			c.Epoch+1, c.File, keysMove)
	}

	edited := shellword.Path(filepath.Join(filepath.Dir(c.File), "new.toml"))
	return fmt.Sprintf("to use the new rules, copy %s to %s, undo the edit in the original, start the node, "+
		"and run: dht apply %[2]s", c.File, edited)
}

// lacksMap reports whether the store is new, and should start under the recorded map instead of that of the file.
func (n *Node) lacksMap(file, recorded *placement.Map) bool {
	if !n.journal.IsNew() {
		return false
	}

	// A file that adds or removes a node has the cluster's epoch, and may not have been applied yet.
	isNewNode := recorded.Index(n.self.Name) < 0
	changesMembers := recorded.ID() != file.ID() && store.SameExceptMembers(recorded.Cluster(), file.Cluster())
	waits := recorded.Epoch() == file.Epoch() && (isNewNode || changesMembers)
	if stored := n.journal.Maps(); len(stored) > 0 {
		return recorded.Epoch() > stored[0].Epoch || (waits && stored[0].Epoch == file.Epoch())
	}
	return recorded.Epoch() > file.Epoch() || recorded.ID() == file.ID() || waits
}

func clustersOf(maps []*placement.Map) (all []events.Cluster) {
	for _, m := range maps {
		all = append(all, m.Cluster())
	}
	return all
}

// watchMap logs when the node adopts a newer cluster map.
func (n *Node) watchMap(ctx context.Context) {
	for epoch := n.meeting.initialMap.Epoch(); ; {
		changed := n.node.MapChanged() // before reading the map, so that no change is missed
		if now := n.Info(); now.Map.Epoch > epoch {
			epoch = now.Map.Epoch
			n.logMap(now)
		}

		select {
		case <-ctx.Done():
			return
		case <-changed:
		}
	}
}

func (n *Node) logMap(now events.Info) {
	if now.Rule == "" {
		n.log.Info("this node is not in the newer cluster map", "epoch", now.Map.Epoch)
		return
	}
	n.log.Info("adopted a newer cluster map", "epoch", now.Map.Epoch, "rule", now.Rule)
}
