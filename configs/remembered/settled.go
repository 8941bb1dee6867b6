package remembered

import (
	"encoding/json"
	"fmt"

	"dht/configs"
	"dht/events"
	"dht/nodes/placement"
)

// A cluster file does not follow the changes of the map, and a node that has lost its data directory has lost the map
// with it. Under the map of the file it could take its only copies for one of several, or other nodes' keys for its
// own. So the configuration directory keeps the map that [configs.Machine.SettledMap] names.

// settledFile is the contents of the file that holds that map.
type settledFile struct {
	ClusterID string         `json:"cluster_id"` // see [configs.Config.ID]
	Map       events.Cluster `json:"map"`
}

func settledPath(c *configs.Config, node string) string { return c.StateFile("map-" + node + ".json") }

// SaveSettledMap saves the map that the record of a node's machine is about to name. It does nothing where there is no
// such record.
func SaveSettledMap(c *configs.Config, node string, m *placement.Map) error {
	path := settledPath(c, node)
	text, _ := json.Marshal(settledFile{ClusterID: c.ID(), Map: m.Cluster()}) // these types always encode
	text = append(text, '\n')
	if old, _ := configs.ReadFile(path); path == "" || string(old) == string(text) {
		return nil
	}

	if err := configs.WriteFile(path, text); err != nil {
		return fmt.Errorf("save the cluster map: %w", err)
	}
	return nil
}

// SettledMap returns the map that the record of a node's machine names, or nil if that map was not saved.
func SettledMap(c *configs.Config, node string) *placement.Map {
	var file settledFile
	text, _ := configs.ReadText(settledPath(c, node))
	if json.Unmarshal(text, &file) != nil || file.ClusterID != c.ID() {
		return nil
	}

	m, err := placement.Parse(file.Map)
	if err != nil || m.ID() != c.Machine(node).SettledMap {
		return nil
	}
	return m
}
