package remembered

import (
	"encoding/json"
	"fmt"
	"os"

	"dht/configs"
	"dht/events"
	"dht/nodes/placement"
)

// A cluster file does not follow the changes of the map, and a node that has lost its data directory has lost the map
// with it. Under the map of the file it could take its only copies for one of several, or other nodes' keys for its
// own. So the configuration directory keeps a copy of the node's maps, as part of the record of its machine.

// mapsFile is the contents of the file that holds that copy.
type mapsFile struct {
	ClusterID string           `json:"cluster_id"` // see [configs.Config.ID]
	Maps      []events.Cluster `json:"maps"`
}

func mapsPath(c *configs.Config, node string) string { return c.StateFile("maps-" + node + ".json") }

// SaveMaps saves a node's current map, followed by the earlier ones that are still in use. It does nothing where there
// is no [configs.Config.RecordFile].
func SaveMaps(c *configs.Config, node string, maps []events.Cluster) error {
	path := mapsPath(c, node)
	text, _ := json.Marshal(mapsFile{ClusterID: c.ID(), Maps: maps}) // these types always encode
	text = append(text, '\n')
	if old, _ := os.ReadFile(path); path == "" || string(old) == string(text) {
		return nil
	}

	if err := configs.WriteFile(path, text); err != nil {
		return fmt.Errorf("save the cluster map: %w", err)
	}
	return nil
}

// Maps returns what [SaveMaps] has saved for this cluster, or nothing.
func Maps(c *configs.Config, node string) []*placement.Map {
	var file mapsFile
	text, _ := os.ReadFile(mapsPath(c, node)) // whatever its size, since SaveMaps has written it
	if json.Unmarshal(text, &file) != nil || file.ClusterID != c.ID() {
		return nil
	}

	maps, err := placement.ParseAll(file.Maps)
	if err != nil || len(maps) == 0 || maps[0].Name() != c.Name {
		return nil
	}
	// The earlier maps may have been saved before the node knew that no keys were left to move.
	if maps[0].ID() == c.Machine(node).SettledMap {
		return maps[:1]
	}
	return maps
}
