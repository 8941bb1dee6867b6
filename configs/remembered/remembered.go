// Package remembered keeps what a node knows about its cluster in settings.json in its data directory, and lays that
// knowledge over the cluster file, so that no machine needs a new file when members or addresses change.
package remembered

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"slices"

	"dht/configs"
	"dht/events"
	"dht/nodes/settings"
)

// FileName is the name of the file in the data directory.
const FileName = "settings.json"

// State is the contents of the file.
type State struct {
	settings.Snapshot
	Epoch   uint64   `json:"epoch"`   // of the node's cluster map
	Members []string `json:"members"` // of that map, and of earlier ones that are still in use
	// OwnAddress is the address that the cluster file advertises for the node, if this machine has ever had it.
	OwnAddress string `json:"own_address,omitempty"`
}

// Load reads the state in a data directory. It is empty if there is no file.
func Load(dir string) (s State, err error) {
	file := filepath.Join(dir, FileName)
	text, err := configs.ReadText(file)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return State{}, nil
	case err != nil:
		return State{}, fmt.Errorf("read the settings: %w", err)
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

// Local returns the most recent state among the nodes of c that have a data directory on this machine. It is empty if
// none can be read, as when the nodes run as another user.
func Local(c *configs.Config) (newest State) {
	for _, n := range c.Nodes {
		if s, err := Load(c.DataFolder(n)); err == nil && s.Epoch > newest.Epoch {
			newest = s
		}
	}
	return newest
}

// Dialable returns a copy of c that lists every address worth dialing. It lacks the nodes that have left the cluster
// since c was written, and has those that have joined. A node that has moved to another host is listed twice, first as
// in c, because either c or the state may be out of date.
func (s State) Dialable(c *configs.Config) *configs.Config {
	dialable := *c
	dialable.Nodes = slices.DeleteFunc(slices.Clone(c.Nodes), func(n configs.Node) bool {
		return s.Epoch > c.Epoch && !slices.Contains(s.Members, n.Name)
	})
	for _, name := range s.Members {
		published, ok := s.node(name)
		configured, _ := c.Node(name)
		if ok && !slices.Equal(published.Hosts(), configured.Hosts()) {
			dialable.Nodes = append(dialable.Nodes, published)
		}
	}
	return &dialable
}

// node returns what the named node has published about itself.
func (s State) node(name string) (_ configs.Node, ok bool) {
	var n settings.Node
	if json.Unmarshal(s.Entries[settings.NodePrefix+name].Value, &n) != nil {
		return configs.Node{}, false
	}
	return configs.Node{Name: name, Advertise: n.Advertise, Leaf: n.Leaf,
		TCP: n.TCP, Bus: n.Bus, Route: n.Route, Hub: n.Hub, HTTP: n.HTTP}, true
}
