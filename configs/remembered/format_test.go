package remembered_test

import (
	"path/filepath"
	"testing"

	"dht/configs"
	"dht/configs/remembered"
	"dht/nodes/placement"
)

// TestFormat_Maps reads the maps that a node of release 0.9.0 has saved beside its cluster file, during a change from
// three copies to two.
func TestFormat_Maps(t *testing.T) {
	c, err := configs.Load(filepath.Join("..", "testdata", "2618eb2", "cluster.toml"))
	if err != nil {
		t.Fatal(err)
	}

	maps := remembered.Maps(c, "b")
	if len(maps) != 2 {
		t.Fatalf("got %d maps, want the current and the earlier one", len(maps))
	}
	if now := maps[0]; now.Epoch() != 2 || now.Copies() != 2 || now.Len() != 3 {
		t.Errorf("the current map is %+v, want epoch 2 with 2 copies on 3 nodes", now.Cluster())
	}
	if got, want := maps[1].ID().String(), "1-d8c95c891f7da24a"; got != want {
		t.Errorf("the earlier map is %s, want %s", got, want)
	}
}

// TestFormat_Adopted reads the settings of a node of release 0.9.0, which has adopted a map without knowing the earlier
// ones. Its node.json has only the ID of that map.
func TestFormat_Adopted(t *testing.T) {
	state, err := remembered.Load(filepath.Join("..", "testdata", "2618eb2", "adopted"))
	if err != nil || state.Adopted == nil {
		t.Fatalf("got %+v, %v; want an adopted map", state, err)
	}

	m, err := placement.Parse(*state.Adopted)
	if err != nil {
		t.Fatal(err)
	}
	if got, want := m.ID().String(), "3-b971c9c1c919ce8d"; got != want {
		t.Errorf("the adopted map is %s, want %s", got, want)
	}
}
