package configs

import (
	"cmp"
	"fmt"
	"net/url"
	"slices"

	"dht/events"
	"dht/nodes/placement"
)

// Validate applies the checks of [Load] to a Config that was built in code. Errors are [events.ErrConfig].
func (c *Config) Validate() error {
	if _, err := placement.Parse(c.Cluster()); err != nil {
		return settingError{c.wrongInMap(), err}
	}
	if c.Prefix != "" {
		if err := placement.CheckName("prefix", c.Prefix); err != nil {
			return inKey("prefix", err)
		}
	}

	for i, server := range c.NATS {
		if u, err := url.Parse(server); err != nil || u.Hostname() == "" {
			// Do not quote the URL: it may contain a password.
			return inKey("nats", fmt.Errorf("%w: nats server %d of %d is not of the form nats://host:port",
				events.ErrConfig, i+1, len(c.NATS)))
		}
	}

	// Without NATS servers, one node with an address, or one leaf, is enough. The others may lack addresses: a node
	// that was offline when this machine joined is known only by name.
	isReached := func(n Node) bool { return n.Bus != "" || n.TCP != "" || n.Leaf }
	if len(c.NATS) == 0 && !slices.ContainsFunc(c.Nodes, isReached) {
		return inTable(0, "bus", fmt.Errorf("%w: no bus address; give each node one, or name NATS servers with "+
			"nats = […], or give tcp addresses for --no-bus", events.ErrConfig))
	}

	if c.Users != "" && c.TLS == "" {
		return inKey("users", fmt.Errorf("%w: users requires tls, which nodes use to authenticate each other: "+
			"write tls = \"tls\" and run dht certs", events.ErrConfig))
	}
	if c.RedisView != "" && c.RedisView != NodeView && c.RedisView != "cluster" {
		return inKey("redis_view",
			fmt.Errorf("%w: redis_view = %q: write \"cluster\" or \"node\"", events.ErrConfig, c.RedisView))
	}

	return cmp.Or(c.checkDurations(), c.checkPaths(), c.checkJournals(), c.checkLeaves(), c.checkAddresses())
}

// checkDurations checks that each duration is one that a cluster file may state. It formats the duration as text and
// parses that text, which applies the checks for a file. The receiver is a copy, because parsing writes the field.
func (c Config) checkDurations() error {
	for _, key := range c.keys(new(file)) {
		if duration, ok := key.value.(durationBinding); ok {
			duration.encode()
			if err := duration.decode(key.name); err != nil {
				return inKey(key.name, err)
			}
		}
	}
	return nil
}

// wrongInMap returns the setting to blame after [placement.Parse] has refused the cluster map. It repeats the checks to
// find the place in the file. If none of them fails, it blames the cluster's name.
func (c *Config) wrongInMap() setting {
	for i, n := range c.Nodes {
		sameName := func(other Node) bool { return other.Name == n.Name }
		if placement.CheckName("node", n.Name) != nil || slices.ContainsFunc(c.Nodes[:i], sameName) {
			return setting{i, "name"}
		}
		if _, err := placement.ParseRule(n.Rule); err != nil {
			return setting{i, "rule"}
		}
	}

	switch {
	case len(c.Nodes) == 0:
		return setting{topLevel, "node"}
	case c.Epoch == 0:
		return setting{topLevel, "epoch"}
	case int(c.Copies) > len(c.Nodes):
		return setting{topLevel, "copies"}
	}
	return setting{topLevel, "name"}
}

// checkAddresses checks the addresses of each node, and that no two services would listen on the same one.
func (c *Config) checkAddresses() error {
	taken := map[string]string{} // address to its user
	for i, n := range c.Nodes {
		if key, err := n.check(); err != nil {
			return inTable(i, key, fmt.Errorf("node %s: %w", n.Name, err))
		}

		for _, l := range n.Listens() {
			whose := l.Key + " of " + n.Name
			address := n.conflictKey(l)
			if other, twice := taken[address]; twice && !l.anyPort() {
				return inTable(i, l.Key,
					fmt.Errorf("%w: %s and %s have the same address, %s", events.ErrConfig, other, whose, l.Addr))
			}
			taken[address] = whose
		}
	}
	return nil
}

// maxReplicas is how many copies of a stream JetStream keeps at most.
const maxReplicas = 5

// checkJournals checks where the nodes store their records, and the number of replicas, which only streams have.
func (c *Config) checkJournals() error {
	if c.Replicas < 0 || c.Replicas > maxReplicas {
		return inKey("replicas",
			fmt.Errorf("%w: replicas = %d: a stream has 1 to %d", events.ErrConfig, c.Replicas, maxReplicas))
	}

	inStream := false
	// Check the top-level journal setting, wrapped in a Node, and then that of each node. i-1 is the index of the node,
	// or topLevel (-1) for the top-level setting.
	for i, where := range append([]Node{{Journal: c.Journal}}, c.Nodes...) {
		switch {
		case where.Journal == "", where.Journal == "folder":
		case where.Journal != InJetStream:
			return inTable(i-1, "journal",
				fmt.Errorf("%w: journal = %q: write \"folder\" or \"jetstream\"", events.ErrConfig, where.Journal))
		case len(c.NATS) == 0:
			return inTable(i-1, "journal", fmt.Errorf("%w: journal = \"jetstream\" needs NATS servers with JetStream: "+
				"name them with nats = […]", events.ErrConfig))
		default:
			inStream = true
		}
	}

	if !inStream && c.Replicas > 0 {
		return inKey("replicas", fmt.Errorf("%w: replicas = %d is for journal = \"jetstream\"; "+
			"copies sets how many nodes store a key", events.ErrConfig, c.Replicas))
	}
	return nil
}

// checkLeaves refuses leaves that have nowhere to dial.
func (c *Config) checkLeaves() error {
	isHub := func(n Node) bool { return n.Hub != "" }
	for i, n := range c.Nodes {
		if n.Leaf && len(c.NATS) == 0 && !slices.ContainsFunc(c.Nodes, isHub) {
			return inTable(i, "leaf", fmt.Errorf("%w: %s is a leaf, which only dials out: "+
				"give another node an address for it to dial, as in hub = \"0.0.0.0:7422\"", events.ErrConfig, n.Name))
		}
	}
	return nil
}

// check returns the first error in the node's addresses, and the key that has it.
func (n Node) check() (key string, err error) {
	switch {
	case n.Advertise != "" && !isHost(n.Advertise):
		return "advertise", fmt.Errorf("%w: advertise = %q is not a host that others can dial: "+
			"write a name or an address, without a port", events.ErrConfig, n.Advertise)
	case n.Leaf && (n.Advertise != "" || n.Route != "" || n.Hub != ""):
		return "leaf", fmt.Errorf("%w: a leaf only dials out: leave out advertise, route and hub, or leaf = true",
			events.ErrConfig)
	}

	for _, l := range n.Listens() {
		if err := CheckAddress(l.Addr); err != nil && !l.anyPort() {
			return l.Key, fmt.Errorf("%w: %s = %q %w", events.ErrConfig, l.Key, l.Addr, err)
		}
		// Other nodes and clients dial the addresses in this file, except that of the web UI.
		if l.Key != "http" && l.isWildcard() && n.Advertise == "" && !n.Leaf {
			return l.Key, fmt.Errorf("%w: %s = %q is not an address that others can dial: "+
				"write one of the machine's addresses, or set advertise", events.ErrConfig, l.Key, l.Addr)
		}
	}
	return "", nil
}

// Wants returns the flags that node n requires in order to start, each with the reason.
func (c *Config) Wants(n Node) (flags []string) {
	if exposed := n.Exposed(); len(exposed) > 0 && !c.Secured() {
		flags = append(flags, fmt.Sprintf("--insecure, because other machines can reach %s", exposed[0].Addr))
	}
	if n.Bus == "" && len(c.NATS) == 0 && !n.Leaf {
		flags = append(flags, "--no-bus, because it has no bus address")
	}
	return flags
}
