// Package configs loads and validates cluster files, and embeds the example.
//
// A cluster file is one TOML file. It lists the nodes, the rule by which each stores keys, and their addresses;
// docs/reference/configuration.md describes every key. The package also reads the users file and the login file. It
// starts nothing, and reads no flags.
//
// People edit these files, so an error names the file and, if it is known, the line. Read configs.go first, and then
// keys.go, whose table has one row for each top-level key.
package configs

import (
	"cmp"
	_ "embed"
	"fmt"
	"strings"
	"time"

	"dht/events"
	"dht/nodes/placement"
)

//go:embed three.toml
var three []byte

// Default is the name that [Load] gives to the built-in cluster file.
const Default = "the built-in three.toml"

// Config is a parsed cluster file. [Load] and [Parse] return only valid ones; check others with [Config.Validate].
type Config struct {
	File   string // where it was read from
	Name   string
	Epoch  uint64
	Copies events.Copies
	// HashTags places a key by its {tag}, see [events.Cluster].
	HashTags bool
	Prefix   string   // first token of every subject
	NATS     []string // external servers; empty: each node embeds one
	// Journal is the default storage of the nodes: a data directory, or [InJetStream].
	Journal  string
	Replicas int               // of each stream; 0 is 1
	Memory   int64             // bytes that keys and values may take in a node's memory; 0: a quarter of it
	Lost     map[string]uint64 // see [events.Cluster]
	TLS      string            // certificate directory, relative to File; empty disables TLS
	Users    string            // users file, relative to File; empty disables access control
	// HTTPHosts lists additional host names under which the web UI may be reached, such as that of a reverse proxy.
	HTTPHosts []string
	// RedisView is the scope of KEYS, SCAN, DBSIZE, RANDOMKEY and FLUSHDB: the cluster, or with [NodeView] the
	// connected node.
	RedisView string
	// HealAfter is how long a node may be down before the cluster removes it; 0 disables removal.
	HealAfter time.Duration
	// History is how long the nodes keep overwritten and deleted values; 0 keeps none.
	History time.Duration
	// HistoryOff, if History is 0, deletes the existing history. It is set by history = "off", not by an absent key.
	HistoryOff  bool
	HistorySize int64 // bytes of history on each node; 0 is 1 GB
	Nodes       []Node

	nameLine, epochLine int // in File
}

// Node is one [[node]] of a cluster file. Its addresses are host:port listen addresses, and an empty one disables the
// service. [Node.Reached] returns the addresses to dial.
type Node struct {
	Name      string `toml:"name"`
	Rule      string `toml:"rule"`
	Advertise string `toml:"advertise,omitempty"` // the host that others dial; empty: that of each address
	Leaf      bool   `toml:"leaf,omitempty"`      // it only dials out, and is reachable only over the bus
	TCP       string `toml:"tcp,omitempty"`
	Bus       string `toml:"bus,omitempty"`
	Route     string `toml:"route,omitempty"`
	Hub       string `toml:"hub,omitempty"` // listen address for leaves; a ws:// prefix selects WebSocket
	HTTP      string `toml:"http,omitempty"`
	Data      string `toml:"data,omitempty"`

	Journal string `toml:"journal,omitempty"` // see [Config.Journal]
}

// file is the TOML schema of a cluster file. Each field has a row in [Config.keys].
type file struct {
	Name        string            `toml:"name"`
	Epoch       uint64            `toml:"epoch"`
	Copies      any               `toml:"copies"`
	HashTags    bool              `toml:"hash_tags,omitempty"`
	Prefix      string            `toml:"prefix,omitempty"`
	NATS        []string          `toml:"nats,omitempty"`
	Journal     string            `toml:"journal,omitempty"`
	Replicas    int               `toml:"replicas,omitempty"`
	Memory      string            `toml:"memory,omitempty"`
	Lost        map[string]uint64 `toml:"lost,omitempty"`
	TLS         string            `toml:"tls,omitempty"`
	Users       string            `toml:"users,omitempty"`
	Hosts       []string          `toml:"http_hosts,omitempty"`
	View        string            `toml:"redis_view,omitempty"`
	Heal        string            `toml:"heal_after,omitempty"`
	History     string            `toml:"history,omitempty"`
	HistorySize string            `toml:"history_size,omitempty"`
	Nodes       []Node            `toml:"node"`
}

// Load reads and checks the cluster file at path, or the built-in one when path is empty. Errors are
// [events.ErrConfig], and name the file and the line. Load does not check that every key has an owner; [Config.Map]
// does.
func Load(path string) (*Config, error) {
	if path == "" {
		return Parse(Default, three)
	}
	path = expandHome(path, path) // a shell may not have expanded it
	if path == DefaultLink() {    // the credentials beside this link are those of another cluster
		path = cmp.Or(Find(path), path)
	}

	text, err := ReadFile(path)
	if err != nil {
		return nil, fmt.Errorf("%w: read cluster file: %w", events.ErrConfig, err)
	}
	return Parse(path, text)
}

// Parse is like [Load] for a file's contents. name is used in errors.
func Parse(name string, saved []byte) (*Config, error) {
	// These are the defaults, which the file overrides.
	f := file{Epoch: 1, Copies: int64(1)}
	text, err := decode(name, saved, &f)
	if err != nil {
		return nil, err
	}

	c := &Config{File: name, nameLine: lineOf(text, "name"), epochLine: lineOf(text, "epoch")}
	for _, key := range c.keys(&f) {
		if err := key.value.decode(key.name); err != nil {
			return nil, located(name, text, inKey(key.name, err))
		}
	}

	if err := c.Validate(); err != nil {
		return nil, located(name, text, err)
	}
	return c, nil
}

// InJetStream is the journal setting that stores records in a stream on the configured NATS servers.
const InJetStream = "jetstream"

// NodeView makes each node list its own keys to Redis clients.
const NodeView = "node"

// InStream reports whether node n keeps its records in a JetStream stream.
func (c *Config) InStream(n Node) bool { return cmp.Or(n.Journal, c.Journal) == InJetStream }

// Cluster returns the settings that make up the cluster map.
func (c *Config) Cluster() events.Cluster {
	cluster := events.Cluster{Name: c.Name, Epoch: c.Epoch, Copies: c.Copies, Lost: c.Lost, HashTags: c.HashTags}
	for _, n := range c.Nodes {
		cluster.Nodes = append(cluster.Nodes, events.Member{Name: n.Name, Rule: n.Rule})
	}
	return cluster
}

// Map returns the cluster map. It fails if the nodes' rules leave some key without an owner.
func (c *Config) Map() (*placement.Map, error) {
	m, err := placement.New(c.Cluster())
	if err != nil {
		return nil, fmt.Errorf("%s: %w", c.File, err)
	}
	return m, nil
}

// Follows checks that the file can replace the map old: it must name the same cluster, and have a higher epoch unless
// the map is unchanged. The error names the line to change.
func (c *Config) Follows(old *placement.Map) error {
	m, err := c.Map()
	switch {
	case err != nil:
		return err
	case c.Name != old.Name():
		return fmt.Errorf("%s:%d: %w: name = %q does not match the running cluster %q: write name = %q",
			c.File, c.nameLine, events.ErrConfig, c.Name, old.Name(), old.Name())
	case c.Epoch > old.Epoch() || m.ID() == old.ID():
		return nil
	}
	return fmt.Errorf("%s:%d: %w: epoch = %d is not higher than the current epoch %d: write epoch = %d",
		c.File, c.epochLine, events.ErrConfig, c.Epoch, old.Epoch(), old.Epoch()+1)
}

// Node returns the node called name. The error lists the valid names.
func (c *Config) Node(name string) (Node, error) {
	var names []string
	for _, n := range c.Nodes {
		if n.Name == name {
			return n, nil
		}
		names = append(names, n.Name)
	}
	return Node{}, fmt.Errorf("%w: %s has no node %q; it has %s", events.ErrConfig, c.File, name,
		strings.Join(names, ", "))
}

// Servers returns the NATS URLs for clients: the external servers, or else each node's embedded one.
func (c *Config) Servers() []string {
	if len(c.NATS) > 0 {
		return c.NATS
	}
	var servers []string
	for _, n := range c.Nodes {
		if addr := n.Reached().Bus; addr != "" {
			servers = append(servers, "nats://"+addr)
		}
	}
	return servers
}

// PageURL returns the URL of the web UI at the HTTP address addr.
func (c *Config) PageURL(addr string) string {
	if c.TLS != "" {
		return "https://" + addr + "/"
	}
	return "http://" + addr + "/"
}

// Secured reports whether all connections are encrypted, and need a password or a certificate.
func (c *Config) Secured() bool { return c.TLS != "" && c.Users != "" }
