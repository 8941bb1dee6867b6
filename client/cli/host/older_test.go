package host

import (
	"path/filepath"
	"testing"

	"dht/configs"
	"dht/configs/remembered"
)

func TestSetAside_KeepsOwnAddress(t *testing.T) {
	node := configs.Node{Name: "pi", Data: t.TempDir()}
	if err := (remembered.State{OwnAddress: "10.0.0.7", Epoch: 3}).Save(node.Data); err != nil {
		t.Fatal(err)
	}
	if _, err := SetAside(&configs.Config{File: filepath.Join(t.TempDir(), "cluster.toml")}, node); err != nil {
		t.Fatal(err)
	}
	if s, err := remembered.Load(node.Data); err != nil || s.OwnAddress != "10.0.0.7" || s.Epoch != 0 {
		t.Errorf("the new directory has %+v, %v; want only its own address", s, err)
	}
}
