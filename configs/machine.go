package configs

import (
	"encoding/json"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"dht/events"
)

// IDFile holds the identity of a cluster, both beside the cluster file and in each data directory.
const IDFile = "cluster.id"

// StateFile returns the path of a file that dht maintains in the configuration directory, beside the cluster file. It
// returns "" for a cluster without TLS, whose cluster file need not have a directory of its own. It also returns "" if
// the cluster file does not exist and is not named cluster.toml.
func (c *Config) StateFile(name string) string {
	if c.TLS == "" {
		return ""
	}

	file := Find(c.File)
	// The cluster file may not exist yet, because dht init and dht join write it after the state files. They name it
	// cluster.toml, so a missing file with another name gives no sign of a configuration directory.
	if file == "" {
		file = c.File
		if filepath.Base(file) != fileName {
			return ""
		}
	}
	return filepath.Join(filepath.Dir(file), name)
}

// ID returns the identity that distinguishes the cluster from others of its name, or "" if it has none.
func (c *Config) ID() string {
	text, _ := ReadText(c.StateFile(IDFile))
	return strings.TrimSpace(string(text))
}

// Machine is what the configuration directory records about the machine of a node. It outlives the data directory.
type Machine struct {
	Cluster string `json:"cluster"`
	Data    string `json:"data,omitempty"` // the data directory of the node's last run
	// Previous is the data directory that the node used before it changed to Data, if any.
	Previous string `json:"previous,omitempty"`
	// OwnAddress is the node's address in the cluster file. It is set only if this machine has had that address at some
	// time. If DHCP later changes the machine's address, the node may then advertise the new one.
	OwnAddress string `json:"own_address,omitempty"`
	Redis      string `json:"redis,omitempty"` // the --redis address of the node's last run
	// SettledMap is the last cluster map under which the node knew that no keys were left to move. A node that starts
	// under that map without its data need not ask the nodes that are off whether they still hold keys.
	SettledMap events.MapID `json:"settled_map,omitzero"`
	// Unstarted is the path of a file that dht init has created on this machine, and that the node removes at its first
	// start. If the file is gone although this record shows no run, the record is an early backup.
	Unstarted string `json:"unstarted,omitempty"`
	// NeverHeldKeys is set from the node's first start until it stores a record. An empty data directory is then no sign
	// of a loss.
	NeverHeldKeys bool `json:"never_held_keys,omitempty"`
}

// IsEarlyBackup reports whether the record dates from before the node's first start, but the node may have run since.
// It is false if this process may not see the file, like a service that runs as another user.
func (m Machine) IsEarlyBackup() bool {
	_, err := os.Stat(m.Unstarted)
	return m.Unstarted != "" && errors.Is(err, fs.ErrNotExist)
}

// RecordFile returns the path of a node's [Machine] record, or "" where there is no [Config.StateFile].
func (c *Config) RecordFile(node string) string { return c.StateFile("machine-" + node + ".json") }

// Machine returns the record of a node. It is empty if none can be read.
func (c *Config) Machine(node string) (m Machine) {
	text, _ := ReadFile(c.RecordFile(node))
	if json.Unmarshal(text, &m) != nil || m.Cluster != c.Name {
		return Machine{}
	}
	return m
}

// SaveMachine replaces the record of a node, if it has a [Config.RecordFile].
//
// It also writes the record to hosts/NODE, the node's own configuration directory from dht init, if that exists. A
// service that is set up from hosts/NODE needs the record to find the node's data directory. Without the record, the
// service would use the default directory of its user, and could start without the node's data.
func (c *Config) SaveMachine(node string, m Machine) (err error) {
	file := c.RecordFile(node)
	if file == "" {
		return nil
	}

	m.Cluster = c.Name
	text, _ := json.Marshal(m) // these types always encode
	text = append(text, '\n')
	for _, path := range []string{file, filepath.Join(filepath.Dir(file), "hosts", node, filepath.Base(file))} {
		if old, _ := ReadFile(path); string(old) != string(text) && exists(filepath.Dir(path)) {
			err = errors.Join(err, WriteFile(path, text))
		}
	}
	return err
}

// HasData reports whether node n has a data directory on this machine that it has used.
func (c *Config) HasData(n Node) bool { return isUsed(c.DataFolder(n)) }

// isUsed reports whether a node has run with the data directory dir.
func isUsed(dir string) bool { return exists(filepath.Join(dir, "node.json")) }
