// Package addressbook tracks where the nodes of a cluster are reached, for all dialers of one node.
package addressbook

import (
	"context"
	"log/slog"
	"os"
	"slices"
	"sync/atomic"
	"time"

	"dht/configs"
	"dht/configs/remembered"
	"dht/events"
	"dht/nodes/replica"
	"dht/nodes/settings"
	"dht/nodes/tcp"
)

// Book publishes this node's addresses in the settings, and tracks those of the others: what they have published, what
// dht reconnect has saved, and what the cluster file says. It is safe for concurrent use.
type Book struct {
	self      configs.Node
	config    *configs.Config
	settings  *settings.Store
	files     []string                       // the places where dht reconnect may have saved addresses
	initial   *configs.Config                // the value of dialable with which the NATS server starts
	published atomic.Pointer[settings.Node]  // this process's addresses
	dialable  atomic.Pointer[configs.Config] // lists each node once for each host worth dialing; never nil
}

// New returns the book of the node self, which has saved the given members.
func New(c *configs.Config, self configs.Node, s *settings.Store, saved remembered.State) *Book {
	b := &Book{self: self, config: c, settings: s, files: remembered.Places(c, self)}
	b.refresh(saved.Epoch, saved.Members)
	b.initial = b.dialable.Load()
	return b
}

// refresh updates b.dialable with the addresses of the named members of the map with that epoch. It returns those
// members.
func (b *Book) refresh(epoch uint64, names []string) remembered.Members {
	m := remembered.Published(epoch, names, b.settings.Entries()).Combine(remembered.Read(b.config, b.files...))
	b.dialable.Store(m.Candidates(b.config))
	return m
}

// Follow keeps the book and pool current until ctx is done. pool may be nil. It also saves the addresses in the
// configuration directory, so that they survive the loss of the data directory.
func (b *Book) Follow(ctx context.Context, node *replica.Node, pool *tcp.Pool, log *slog.Logger) {
	file := b.config.StateFile(remembered.MembersFile)

	// Each pass reads all sources, and then waits for a change of the cluster (its settings or members) or of b.files.
	// Only a change of the cluster is saved. Nodes that share the file would otherwise keep rewriting it in response to
	// each other.
	clusterChanged := true
	for {
		// Take these before reading, so that no change is missed.
		settingsChanged := b.settings.Changed()
		mapChanged := node.MapChanged()
		modified := b.modTimes()

		names := node.Members().View().Names()
		members := b.refresh(node.Map().Epoch(), names)
		if pool != nil {
			pool.SetLocations(b.Locations())
		}

		if clusterChanged && file != "" {
			if err := members.Write(b.config, file); err != nil {
				log.Debug("cannot save the members beside the cluster file", "err", err)
			}
		}

		// Wait for the next change. No channel signals a change of a file, so the files are checked at each heartbeat.
		clusterChanged = false
		for !clusterChanged && slices.Equal(modified, b.modTimes()) {
			select {
			case <-ctx.Done():
				return
			case <-settingsChanged:
				clusterChanged = true
			case <-mapChanged:
				clusterChanged = true
			case <-time.After(node.UntilHeartbeat()):
				clusterChanged = !slices.Equal(names, node.Members().View().Names()) // a node has finished leaving
			}
		}
	}
}

// modTimes returns when b.files were modified, with 0 for a missing one.
func (b *Book) modTimes() []int64 {
	times := make([]int64, len(b.files))
	for i, file := range b.files {
		if info, err := os.Stat(file); err == nil {
			times[i] = info.ModTime().UnixNano()
		}
	}
	return times
}

// Publish records in the settings where others reach this node.
func (b *Book) Publish(self configs.Node, a events.Addresses) {
	b.published.Store(&settings.Node{
		Advertise: self.Advertise,
		Leaf:      self.Leaf,
		TCP:       a.TCP,
		Bus:       a.Bus,
		Route:     a.Route,
		Hub:       a.Hub,
		HTTP:      a.HTTP,
	})
	b.Republish()
}

// Published returns what was last given to [Book.Publish].
func (b *Book) Published() settings.Node { return *b.published.Load() }

// Republish writes this process's addresses to the settings again. A process that runs on a clone of this node's disk
// may have published its own addresses under the same name.
func (b *Book) Republish() {
	_ = b.settings.Set(settings.NodePrefix+b.self.Name, b.published.Load()) // strings always encode
}

// OwnHosts returns the hosts at which the node is reached, including an address that has changed while it runs.
func (b *Book) OwnHosts() []string {
	var published settings.Node
	b.settings.Get(settings.NodePrefix+b.self.Name, &published)
	return append(b.self.Hosts(), published.Advertise)
}

// Locations returns the TCP addresses of the nodes, by name.
func (b *Book) Locations() map[string]tcp.Location {
	all := map[string]tcp.Location{}
	// A node is listed once for each host that is worth dialing, the most likely one first.
	for _, n := range b.dialable.Load().Nodes {
		l, seenBefore := all[n.Name]
		if addr := n.Reached().TCP; addr != "" {
			l.Addrs = append(l.Addrs, addr)
		}
		// Candidates gives a leaf a single entry. So a node that was seen before is no leaf, even if this entry comes
		// from an outdated cluster file that says so.
		l.Leaf = n.Leaf && !seenBefore
		all[n.Name] = l
	}
	return all
}

// TCPAddrs returns the TCP addresses at which a peer may be, given the one that it has announced, if any.
func (b *Book) TCPAddrs(peer, announced string) []string {
	addrs := b.Locations()[peer].Addrs
	if announced != "" && !slices.Contains(addrs, announced) {
		addrs = append(addrs, announced)
	}
	return addrs
}

// Reached returns a node with the addresses at which it is most likely reached. An unknown node has none.
func (b *Book) Reached(name string) configs.Node {
	n, _ := b.dialable.Load().Node(name)
	return n.Reached()
}

// Listens reports whether a node is known not to be a leaf, from what it has published or else from the cluster file.
func (b *Book) Listens(name string) bool {
	var published settings.Node
	if b.settings.Get(settings.NodePrefix+name, &published) {
		return !published.Leaf
	}
	configured, err := b.config.Node(name)
	return err == nil && !configured.Leaf
}

// ListeningPeers returns the TCP addresses of the other members that have any, by name.
func (b *Book) ListeningPeers() map[string][]string {
	peers := map[string][]string{}
	for name, location := range b.Locations() {
		if name != b.self.Name && len(location.Addrs) > 0 {
			peers[name] = location.Addrs
		}
	}
	return peers
}
