package host

import (
	"dht/configs"
	"dht/events"
	"dht/nodes/store/disk"
)

// describe adds to the node's info what only the server knows, such as the free space and the state of the users file.
func (n *Node) describe(info *events.Info) {
	// A node whose journal is a JetStream stream has no disk to report on.
	if n.stream == nil {
		u := disk.Measure(n.config.DataFolder(n.self))
		info.Disk = events.Disk{Free: u.Free, Size: u.Size}
		info.WasFull = n.store.WasFull()
		info.SetAside = n.remainingSetAside()
	}

	age, _ := retention(n.settings, n.config)
	info.History = n.store.HistoryStatus()
	info.History.KeepMS = age.Milliseconds() // also if the journal cannot keep any
	info.History.MaxBytes = historySize(n.settings, n.config)

	info.Damaged = n.store.IsDamaged()
	info.Unwritable = n.store.IsUnwritable()
	info.RedisError = n.redisError()
	info.Refusals = n.refusals.Counts()
	info.Revoked = n.settings.RevokedNodes()
	info.StartSettings = startSettings(n.config, n.self)
	if n.usersFile != nil {
		n.usersFile.describe(info)
	}
	if n.healer != nil {
		info.Healing = n.healer.Report()
	}
}

// handleProbe serves [disk.ProbeVerb].
func (n *Node) handleProbe([]byte) ([]byte, error) {
	n.store.Probe()
	return events.EncodeInfo(n.node.Info())
}

// startSettings returns a checksum of each setting that the node reads only when it starts. Comparing the checksums
// with those of the cluster file shows whether the node needs a restart.
func startSettings(c *configs.Config, self configs.Node) map[string]uint32 {
	if inFile, err := c.Node(self.Name); err == nil {
		self.Data = inFile.Data // as it was written, not the resolved path
	}
	return c.StartSettings(self)
}
