package placement

import (
	"crypto/sha256"
	"encoding/binary"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/zeebo/xxh3"

	"dht/events"
	"dht/events/util/prose"
)

// Map is a cluster map: name, epoch, copies, and the ordered list of nodes with their rules. Maps with the same ID
// assign every key to the same owners. A Map is immutable and safe for concurrent use.
type Map struct {
	name   string
	epoch  uint64
	copies events.Copies
	nodes  []node
	lost   map[string]uint64 // see [Map.Lost]
	id     events.MapID

	hashTags bool // see [Map.HashTags]

	changes []events.MapChange // the most recent changes, which are no part of the id; see [Map.After]

	// A key's owners are taken from three lists in turn, until there are enough: the nodes in nonTakers whose rule
	// matches the key, then takers, then fillers. The takers have the rule "otherwise", and so accept any key. A
	// confined node stores only the keys that its rule matches, so it is not a filler. See preference.go.
	nonTakers, takers []int // indexes of the nodes with any other rule, and of those with the rule "otherwise"
	fillers           []int // those of nonTakers that are not confined, and so also take further copies

	classCache *hashClasses // for [Map.Needs]
}

type node struct {
	name  string
	rule  Rule
	seeds []uint64 // one for each unit of weight; see [node.score]

	confined bool // see [Map.Confined]

	// soleOwners and soleReason are the fields Owners and Reason of the [Verdict] for a key that only this node owns.
	// They are computed in advance.
	soleOwners []string
	soleReason string
}

// New validates c and returns its map. Errors are [events.ErrConfig]. If the rules leave keys unclaimed, the error
// shows an example.
func New(c events.Cluster) (*Map, error) {
	m, err := Parse(c)
	if err != nil {
		return nil, err
	}
	if key, gap := m.Gap(); gap {
		return nil, m.gapError(key)
	}
	return m, nil
}

// Parse is like [New], but does not check that every key has a node whose rule claims (matches) it.
func Parse(c events.Cluster) (*Map, error) {
	m := &Map{name: c.Name, epoch: c.Epoch, copies: c.Copies, lost: c.Lost, changes: c.Changes, hashTags: c.HashTags,
		classCache: &hashClasses{}}

	for _, member := range c.Nodes {
		if m.Index(member.Name) >= 0 {
			return nil, fmt.Errorf("%w: two nodes are named %q", events.ErrConfig, member.Name)
		}
		n, err := newNode(member)
		if err != nil {
			return nil, err
		}

		m.nodes = append(m.nodes, n)
		if n.rule.IsOtherwise() {
			m.takers = append(m.takers, len(m.nodes)-1)
		} else {
			m.nonTakers = append(m.nonTakers, len(m.nodes)-1)
		}
	}

	if err := m.check(); err != nil {
		return nil, err
	}

	m.confine()
	m.id = events.MapID{Epoch: m.epoch, Hash: m.hash()}
	return m, nil
}

// ParseAll calls [Parse] for each cluster. It preserves the difference between a nil and an empty slice.
func ParseAll(clusters []events.Cluster) (all []*Map, err error) {
	if clusters != nil {
		all = []*Map{}
	}
	for _, c := range clusters {
		m, err := Parse(c)
		if err != nil {
			return nil, err
		}
		all = append(all, m)
	}
	return all, nil
}

func newNode(member events.Member) (node, error) {
	if err := CheckName("node", member.Name); err != nil {
		return node{}, err
	}
	rule, err := ParseRule(member.Rule)
	if err != nil {
		return node{}, fmt.Errorf("node %s: %w", member.Name, err)
	}

	n := node{name: member.Name, rule: rule, seeds: make([]uint64, max(1, rule.weight))}
	for i := range n.seeds {
		n.seeds[i] = xxh3.HashStringSeed(n.name, uint64(i))
	}
	n.soleOwners = []string{n.name}
	n.soleReason = comeFirst(n.soleOwners)
	return n, nil
}

// CheckName returns [events.ErrConfig] unless name has 1 to 63 characters of [a-z0-9-]. Names become part of subjects
// and of paths.
func CheckName(what, name string) error {
	const letters = "abcdefghijklmnopqrstuvwxyz0123456789-"
	if len(name) >= 1 && len(name) <= 63 && strings.Trim(name, letters) == "" {
		return nil
	}
	return fmt.Errorf("%w: %s name %q: use 1 to 63 of a-z, 0-9 and -", events.ErrConfig, what, name)
}

func (m *Map) check() error {
	switch {
	case len(m.nodes) == 0:
		return fmt.Errorf("%w: the map has no nodes", events.ErrConfig)
	case m.epoch == 0:
		return fmt.Errorf("%w: epoch must be at least 1", events.ErrConfig)
	case m.copies == 0 || m.copies < events.EveryMatch:
		return fmt.Errorf("%w: copies = %d: write 1, 2, 3 … or \"every-match\"", events.ErrConfig, int(m.copies))
	case int(m.copies) > len(m.nodes):
		return fmt.Errorf("%w: copies = %d, but there %s only %s", events.ErrConfig, int(m.copies),
			prose.Form(len(m.nodes), "is", "are"), prose.Count(len(m.nodes), "node", "nodes"))
	}
	return CheckName("cluster", m.name)
}

// hash returns the hash in the map's ID. Nodes compare IDs, so its input must be the same in all releases.
func (m *Map) hash() uint64 {
	h := sha256.New()
	fmt.Fprintf(h, "%s %d %s\n", m.name, m.epoch, m.copies)
	for i := range m.nodes {
		fmt.Fprintf(h, "%s %s\n", m.nodes[i].name, m.nodes[i].rule)
	}
	for _, name := range slices.Sorted(maps.Keys(m.lost)) {
		fmt.Fprintf(h, "lost %s %d\n", name, m.lost[name])
	}
	if m.hashTags { // other maps keep the ID that is stored in their data directories
		fmt.Fprintln(h, "hash_tags")
	}
	return binary.BigEndian.Uint64(h.Sum(nil))
}

func (m *Map) gapError(key string) error {
	if key == "" {
		return fmt.Errorf("%w: these rules cannot be shown to cover every key: give a node the rule otherwise",
			events.ErrConfig)
	}
	return fmt.Errorf("%w: the rules leave keys unclaimed: no node would store %q; give a node the rule otherwise",
		events.ErrConfig, key)
}

// ID returns the map's epoch and a hash of its content.
func (m *Map) ID() events.MapID { return m.id }

// Name is the cluster's name.
func (m *Map) Name() string { return m.name }

// Epoch rises with every change of the map.
func (m *Map) Epoch() uint64 { return m.epoch }

// Copies returns the number of owners per key.
func (m *Map) Copies() events.Copies { return m.copies }

// Lost returns the epoch in which a node and its data were last declared lost, or 0.
func (m *Map) Lost(node string) uint64 { return m.lost[node] }

// GaveUp reports whether a node was declared lost and has not rejoined.
func (m *Map) GaveUp(node string) bool { return m.lost[node] > 0 && m.Index(node) < 0 }

// Len is the number of nodes.
func (m *Map) Len() int { return len(m.nodes) }

// NodeName is the name of node i, in map order.
func (m *Map) NodeName(i int) string { return m.nodes[i].name }

// NodeRule is the rule of node i, in map order.
func (m *Map) NodeRule(i int) Rule { return m.nodes[i].rule }

// Index returns the position of the named node in the map, or -1.
func (m *Map) Index(name string) int {
	for i := range m.nodes {
		if m.nodes[i].name == name {
			return i
		}
	}
	return -1
}

// Names returns the names of the nodes at the given indexes, or of all nodes if indexes is nil.
func (m *Map) Names(indexes []int) []string {
	if indexes == nil {
		indexes = make([]int, len(m.nodes))
		for i := range indexes {
			indexes[i] = i
		}
	}
	names := make([]string, len(indexes))
	for i, index := range indexes {
		names[i] = m.nodes[index].name
	}
	return names
}

// Cluster returns the map's wire form, with normalized rules.
func (m *Map) Cluster() events.Cluster {
	c := events.Cluster{Name: m.name, Epoch: m.epoch, Copies: m.copies, Lost: m.lost, Changes: m.changes,
		HashTags: m.hashTags}
	for i := range m.nodes {
		c.Nodes = append(c.Nodes, events.Member{Name: m.nodes[i].name, Rule: m.nodes[i].rule.String()})
	}
	return c
}
