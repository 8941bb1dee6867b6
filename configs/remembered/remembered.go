// Package remembered keeps what a machine knows about its cluster, and lays that knowledge over the cluster file, so
// that no machine needs a new file when members or addresses change.
//
// A node saves its [State] in its data directory. Commands and dialers get members and addresses from [Known].
//
// # Addresses
//
// Each node publishes its addresses in the settings that the nodes share. If its machine has had the advertised IP
// address and loses it, the node publishes another address within five seconds. It prefers one in the same network, and
// otherwise takes that of the default route or of the best interface. The node also requests a certificate that names
// the new address. It returns to the configured address when the machine has that address again.
//
// Commands, dht doctor, the tokens of dht invite and a node's dialers all use [Members]. It lays two sources over the
// cluster file: the settings, and members.json, in which commands save the addresses that they have observed. For each
// node, the entry with the higher version wins. A command that observes a new address gives it the known version plus
// one, so no clock is involved. The address in the cluster file is dialed last. Nodes that have left or become leaves
// are not dialed, nor is the old address of a replaced machine. Commands reject revoked keys.
//
// Each kind of connection follows a new address at its own time:
//
//   - A TCP connection does so at its next dial.
//   - A route, which connects two NATS servers, does so at the next heartbeat at which the route is missing. After a
//     change of address, routes that miss one ping are closed, because a dead route blocks its successor.
//   - A leaf is a node that only dials out, and a hub is a node that accepts leaves. A leaf uses the new address when
//     it is not connected to a hub.
//   - A command tries its own machine's node first, and updates its addresses from what the answering nodes report. It
//     queries all nodes when the greeting of a NATS server names an unknown server.
//
// A node restored from old files may know none of the current members. It still adopts their map if that map was voted
// for, and if the cluster uses TLS, users and embedded NATS servers. If the map has several copies, the node then
// restarts and refills: it copies its keys from the other nodes.
package remembered

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"

	"dht/configs"
	"dht/events"
	"dht/nodes/access"
	"dht/nodes/settings"
)

// FileName is the name of the file in the data directory.
const FileName = "settings.json"

// State is the contents of the file.
type State struct {
	settings.Saved
	Epoch   uint64   `json:"epoch"`   // of the node's cluster map
	Members []string `json:"members"` // of that map, and of earlier ones that are still in use
	// OwnAddress is the address that the cluster file advertises for the node, if this machine has ever had it.
	OwnAddress string `json:"own_address,omitempty"`
	// Node and Maps are copied from node.json, so that dht fsck can rebuild that file.
	Node string           `json:"node,omitempty"`
	Maps []events.Cluster `json:"maps,omitempty"`
	// Adopted is the node's map, if that is newer than the cluster file's and Maps is empty. node.json has only the ID
	// of a map whose earlier maps are unknown, so the node could not start again without it.
	Adopted *events.Cluster `json:"adopted,omitempty"`
}

// Load reads the state in a data directory. It is empty if there is no file.
func Load(dir string) (s State, err error) {
	file := filepath.Join(dir, FileName)
	// Whatever Save has written must load, so the size limit of other files does not apply.
	text, err := os.ReadFile(file)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return State{}, nil
	case err != nil:
		return State{}, fmt.Errorf("read the settings: %w", configs.InWords(file, err))
	}

	if err := json.Unmarshal(text, &s); err != nil {
		return State{}, fmt.Errorf("%w: %s is damaged (%v): delete it, and the node fetches the settings from the others",
			events.ErrConfig, file, err)
	}
	return s, nil
}

// Save replaces the state in a data directory. A crash leaves the old one or the new one.
func (s State) Save(dir string) error {
	text, err := json.MarshalIndent(s, "", "  ")
	if err == nil {
		err = configs.WriteFile(filepath.Join(dir, FileName), append(text, '\n'))
	}
	if err != nil {
		return fmt.Errorf("save the settings: %w", err)
	}
	return nil
}

// ImportedUsers returns the users file of c as a node on this machine last accepted it, or nil if none has.
func ImportedUsers(c *configs.Config) (list []access.Account) {
	for _, n := range c.Nodes {
		if c.Machine(n.Name).Data == "" { // a directory at its default path may be from another cluster
			continue
		}
		s, _ := Load(c.DataFolder(n)) // the node reports errors
		for _, name := range slices.Sorted(maps.Keys(s.Imported)) {
			list = append(list, s.Imported[name].Account(name))
		}
		if list != nil {
			break
		}
	}
	return list
}
