package configs_test

import (
	"path/filepath"
	"testing"

	"dht/configs"
	"dht/events"
)

// TestFormat_Machine reads the record that a node of release 0.8.0 has written beside its cluster file. The node ran
// with --redis, and had changed its data directory once.
func TestFormat_Machine(t *testing.T) {
	c, err := configs.Load(filepath.Join("testdata", "c59eaf7", "cluster.toml"))
	if err != nil {
		t.Fatal(err)
	}

	want := configs.Machine{
		Cluster:    "home",
		Data:       "/tmp/dht-fixture/box",
		Previous:   "/tmp/dht-fixture/first",
		Redis:      "/tmp/dht-fixture/redis.sock",
		SettledMap: events.MapID{Epoch: 1, Hash: 0x039c4d1ee3e4c3f7},
	}
	if got := c.Machine("box"); got != want {
		t.Errorf("got %+v, want %+v", got, want)
	}

	// A node uses the settled map only if the cluster file still yields the same ID.
	m, err := c.Map()
	if err != nil {
		t.Fatal(err)
	}
	if m.ID() != want.SettledMap {
		t.Errorf("the cluster file has the map %s, want %s", m.ID(), want.SettledMap)
	}
}

// TestFormat_NeverHeldKeys reads the record of a node of release 0.10.0, which was stopped before its first write.
func TestFormat_NeverHeldKeys(t *testing.T) {
	c, err := configs.Load(filepath.Join("testdata", "22bbbed", "cluster.toml"))
	if err != nil {
		t.Fatal(err)
	}
	if m := c.Machine("a"); !m.NeverHeldKeys || m.Data != "/tmp/dht-fixture/a" {
		t.Errorf("got %+v, want a node that has run and has held no keys", m)
	}
}
