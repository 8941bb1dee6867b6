package members

import "dht/events"

// Published is the number of Redis pub/sub messages that one process of a node has published. It is also the number of
// the last of them.
type Published struct {
	Run   events.Version
	Count uint64
	ByApp string // see [events.Beat.PublishedByApp]
}

// Published returns what another node has last announced. It is zero if the node has announced nothing.
func (t *Table) Published(name string) Published {
	t.mu.Lock()
	defer t.mu.Unlock()
	if m := t.members[name]; m != nil {
		return m.published
	}
	return Published{}
}

// observePublished records an announcement. One that says zero is skipped, so that a restart does not hide the last
// messages of the earlier process.
func (m *member) observePublished(p Published) {
	isNews := p.Run != m.published.Run || p.Count > m.published.Count // the two paths may reorder announcements
	if p.Count > 0 && isNews {
		m.published = p
	}
}
