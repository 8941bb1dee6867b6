package setup

import (
	"fmt"
	"net"
	"strings"

	"dht/configs"
	"dht/events/util/shellword"
)

// Host is a machine on which a node is to run. A host without an address, such as a phone, only dials out. Its node is
// called a leaf.
type Host struct{ Node, Address string }

// binding returns the host that the node listens on, and the one that it advertises, if any. A node that other machines
// reach listens on all interfaces.
func (h Host) binding() (listen, advertise string) {
	switch ip := net.ParseIP(h.Address); {
	case h.Address == "":
		return "127.0.0.1", ""
	// Loopback takes an address with a port. Any port will do.
	case configs.Loopback(net.JoinHostPort(h.Address, "1")):
		return h.Address, ""
	case ip != nil && ip.To4() == nil:
		return "::", h.Address
	}
	return "0.0.0.0", h.Address
}

// head and node are the templates of a cluster file. They are text, and not encoded TOML, because they have comments
// for the user.
const head = `# The cluster %[1]s. After a change, check this file with "dht rules FILE",
# then send it to the running nodes with "dht apply FILE".

name   = "%[1]s"
epoch  = 1
copies = %[2]d                   # how many nodes store each key
tls    = "tls"               # certificate directory: see dht certs
users  = "users.toml"        # users and their roles: see dht users
history = "7d"               # how far back dht history and dht restore reach
`

const node = `
[[node]]
name      = "%s"
rule      = "otherwise"      # such as  otherwise,  md5 %% 2 == 0,  prefix "eu/"
`

const address = "%-9s = %q\n"

// port is one on which a node listens.
type port struct {
	key   string // in the cluster file
	first int    // the number for the first node on a machine; each further node there gets the next number
	leaf  bool   // a leaf listens on it too, for local clients
	what  string
}

var ports = []port{
	{"tcp", 7401, true, "Redis protocol, for clients and for the other nodes"},
	{"bus", 4222, true, "NATS, for clients"},
	{"route", 6222, false, "NATS, for the other nodes"},
	{"hub", 7422, false, "NATS, for nodes that only dial out"},
	{"http", 8401, true, "web UI, metrics, health"},
}

// DefaultCopies is the number of copies that a cluster keeps once it has as many machines. It is the lowest that keeps
// every key available while one machine is down.
const DefaultCopies = 3

// ClusterFile is the text of a cluster file for hosts.
func ClusterFile(name string, copies int, hosts []Host) []byte {
	return append(fmt.Appendf(nil, head, name, copies), nodesText(nil, hosts)...)
}

// nodesText returns the [[node]] tables for hosts. The parameter there lists the nodes that the file has already. Nodes
// that share a machine get consecutive ports.
func nodesText(there []configs.Node, hosts []Host) []byte {
	var text strings.Builder
	// before counts the nodes so far on each machine. A machine is known by the host that its nodes advertise, which is
	// empty for nodes on a loopback address. A leaf is alone on its machine, so it is not counted.
	before := map[string]int{}
	for _, n := range there {
		if !n.Leaf {
			before[n.Advertise]++
		}
	}

	for i, h := range hosts {
		fmt.Fprintf(&text, node, h.Node)
		listen, machine := h.binding()
		if h.Address == "" {
			text.WriteString("leaf      = true             # it only dials out\n")
		} else if machine != "" {
			fmt.Fprintf(&text, address, "advertise", h.Address)
		}

		for _, p := range ports {
			if h.Address == "" && !p.leaf {
				continue
			}
			number := p.first
			if h.Address != "" {
				number += before[machine]
			}
			at := fmt.Sprintf("%-9s = %q", p.key, net.JoinHostPort(listen, fmt.Sprint(number)))
			// Only the first node of a file explains its ports.
			if i == 0 && there == nil {
				at = fmt.Sprintf("%-28s # %s", at, p.what)
			}
			fmt.Fprintln(&text, at)
		}

		if h.Address != "" {
			before[machine]++
		}
	}
	return []byte(text.String())
}

// ApplyCommand returns the command that applies the cluster file of c. The built-in file has no path, and the user may
// have another default, so the command names the example twice.
func ApplyCommand(c *configs.Config) string {
	if c.File == configs.Default {
		return "dht -c example apply example"
	}
	return "dht apply " + shellword.Path(c.File)
}
