package host

import (
	"slices"

	"dht/configs"
	"dht/events"
	"dht/nodes/placement"
	"dht/nodes/store/disk"
)

// describe adds to the node's info what only the server knows, such as the free space and the state of the users file.
func (n *Node) describe(info *events.Info) {
	// A node whose journal is a JetStream stream has no disk to report on.
	if n.journal.inStream() {
		info.Stream = n.journal.stream.Status()
	} else {
		u := disk.Measure(n.config.DataFolder(n.self))
		info.Disk = events.Disk{Free: u.Free, Size: u.Size}
		info.WasFull = n.journal.WasFull()
		info.SetAside = n.journal.remainingSetAside()
	}

	// The node still answers while it shuts down. A drain that took it for serving would wait for its keys.
	select {
	case <-n.journal.Failed():
		info.Unavailable = true
	default:
	}

	age, _ := retention(n.settings, n.config)
	info.History = n.journal.HistoryStatus()
	info.History.KeepMS = age.Milliseconds() // also if the journal cannot keep any
	info.History.MaxBytes = historySize(n.settings, n.config)

	info.Damaged = n.journal.IsDamaged()
	info.Unwritable = n.journal.IsUnwritable()
	info.Links = n.links()
	info.RedisError = n.redisError()
	info.Refusals = n.refusals.Counts()
	info.Revoked = n.settings.RevokedNodes()
	info.StartSettings = startSettings(n.config, n.self)
	if n.certs != nil {
		info.CertificateEnds = n.certs.Ends()
	}
	if n.usersFile != nil {
		info.Users = n.settings.UsersDigest()
		n.usersFile.describe(info)
	}
	if g := n.gateway.Load(); g != nil {
		g.Describe(info)
	}
	if n.healer != nil {
		info.Healing = n.healer.Report()
	}
}

// handleProbe serves [disk.ProbeVerb]. If the disk has failed, a node keeps serving reads only if it may have a key's
// last copy. Any other node exits, so that it can be drained or healed like one that is down.
func (n *Node) handleProbe([]byte) ([]byte, error) {
	view := n.node.Members().View()
	maps := append([]*placement.Map{view.Map}, view.EarlierInUse()...)
	n.journal.Probe(mayHaveLastCopy(n.self.Name, n.node.Info().Down, maps))
	return events.EncodeInfo(n.node.Info())
}

// mayHaveLastCopy reports whether some write may be only on the named node, and on nodes that are down. A write is on
// a majority of its owners, under any of the maps in use.
func mayHaveLastCopy(name string, down []string, maps []*placement.Map) bool {
	return slices.ContainsFunc(maps, func(m *placement.Map) bool {
		hasNone := func(node string) bool { return m.Index(node) < 0 || m.StoresNothing(node) }
		others := slices.DeleteFunc(slices.Clone(down), hasNone)
		return !hasNone(name) && 1+len(others) >= m.Majority()
	})
}

// startSettings returns a checksum of each setting that the node reads only when it starts. Comparing the checksums
// with those of the cluster file shows whether the node needs a restart.
func startSettings(c *configs.Config, self configs.Node) map[string]uint32 {
	if inFile, err := c.Node(self.Name); err == nil {
		self.Data = inFile.Data // as it was written, not the resolved path
	}
	return c.StartSettings(self)
}
