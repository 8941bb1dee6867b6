// Package doctor checks whether a machine can run its nodes of a cluster file, and says what to do where it
// cannot: the file, the other nodes, ports, clocks, names, disks, certificates, and what the system allows.
//
// It changes nothing. What a check finds is decided in pure functions; the network and the files of the machine
// stand at the edges.
package doctor

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"strings"
	"time"

	"dht/client"
	"dht/configs"
)

// Level says how bad a finding is.
type Level string

// The levels, the best first.
const (
	OK   Level = "ok"
	Warn Level = "warn" // the node runs, and something may go wrong
	Bad  Level = "bad"  // the node does not start, or others do not reach it
)

// Finding is what one check says.
type Finding struct {
	Check string `json:"check"`
	Level Level  `json:"level"`
	Says  string `json:"says"`
	Do    string `json:"do,omitempty"` // what would mend it; empty where nothing is to be done
}

// Machine is what there is to know before its checks begin.
type Machine struct {
	Config *configs.Config
	Nodes  []configs.Node // of the file that run on this machine: see [Here]
	// Status is how the nodes of the running cluster are; Silence is why nobody has said so.
	Status  []client.NodeStatus
	Silence error
	Within  time.Duration            // how long each address may take to answer
	Getenv  func(name string) string // of the environment
	NoDNS   bool                     // the system does not say which server knows names, and nobody else has
}

// Examine runs all checks. There is at least one finding of each that has something to look at.
func (m *Machine) Examine(ctx context.Context) (list []Finding) {
	list = append(list, m.file()...)
	list = append(list, cluster(m.Config, names(m.Nodes), m.Status, m.Silence)...)
	list = append(list, clocks(m.Status)...)
	list = append(list, m.names(ctx)...)
	list = append(list, m.ports(ctx)...)
	list = append(list, m.peers(ctx)...)
	list = append(list, m.disks()...)
	list = append(list, m.certificates()...)
	return append(list, System(m.Getenv)...)
}

// Here returns the nodes of a file that run on this machine: the one whose secret key is the only one here, which
// hasKey knows, or else those that are reached at an address of this machine, which local knows. Where the file has
// only addresses that no other machine reaches, all do. A leaf without a key has nothing that could show it.
func Here(c *configs.Config, hasKey func(name string) bool, local func(host string) bool) (list []configs.Node) {
	var hosts []string
	for _, n := range c.Nodes {
		hosts = append(hosts, hostOf(n))
		if hasKey(n.Name) {
			list = append(list, n)
		}
	}
	if len(list) == 1 {
		return list
	}
	list = nil
	elsewhere := each(hosts, func(host string) error {
		if host == "" || !local(host) {
			return errElsewhere
		}
		return nil
	})
	for i, n := range c.Nodes {
		if elsewhere[i] == nil {
			list = append(list, n)
		}
	}
	return list
}

var errElsewhere = errors.New("not on this machine")

// hostOf is a host that only the machine of n has, or where it serves nobody else this one's own; empty where the
// file does not say.
func hostOf(n configs.Node) (host string) {
	if n.Leaf || n.Advertise != "" {
		return n.Advertise
	}
	for _, a := range n.Listens() {
		one, _, _ := net.SplitHostPort(a.Addr)
		ip := net.ParseIP(one)
		if one != "" && (ip == nil || !ip.IsUnspecified()) && (host == "" || !configs.Loopback(a.Addr)) {
			host = one
		}
	}
	return host
}

// Local reports whether host is this machine, by listening there for a moment: Android does not let a
// program ask for the addresses of its machine.
func Local(ctx context.Context, host string) bool {
	conn, err := new(net.ListenConfig).ListenPacket(ctx, "udp", net.JoinHostPort(host, "0"))
	if err != nil {
		return false
	}
	_ = conn.Close()
	return true
}

// HasKey reports whether the secret key of a node is in the folder of the file's certificates.
func HasKey(c *configs.Config, name string) bool {
	_, err := os.Stat(filepath.Join(c.TLSFolder(), name+".key"))
	return c.TLS != "" && err == nil
}

// file looks at what the cluster file says.
func (m *Machine) file() (list []Finding) {
	if _, err := m.Config.Map(); err != nil {
		return []Finding{{"file", Bad, err.Error(), "make the rules cover every key: dht rules shows the gap"}}
	}
	for _, n := range m.Nodes {
		for _, flag := range m.Config.Wants(n) {
			flag, why, _ := strings.Cut(flag, ", ")
			list = append(list, Finding{"file", Warn, fmt.Sprintf("%s starts only with %s, %s", n.Name, flag, why), ""})
		}
	}
	if len(m.Nodes) == 0 {
		list = append(list, Finding{"file", Warn, "no node in the file has an address of this machine",
			"name the node: dht doctor NODE"})
	}
	if list != nil {
		return list
	}
	return []Finding{{"file", OK, fmt.Sprintf("%s, epoch %d: every key has an owner; on this machine: %s",
		m.Config.Name, m.Config.Epoch, listed(names(m.Nodes))), ""}}
}

func names(nodes []configs.Node) (list []string) {
	for _, n := range nodes {
		list = append(list, n.Name)
	}
	return list
}

// listed writes names as in a sentence: a, b and c.
func listed(names []string) string {
	last := len(names) - 1
	if last < 1 {
		return strings.Join(names, "")
	}
	return strings.Join(names[:last], ", ") + " and " + names[last]
}
