package remembered_test

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"dht/configs"
	"dht/configs/remembered"
	"dht/events"
	"dht/nodes/settings"
)

func TestDialable(t *testing.T) {
	store := settings.New(time.Now)
	for name, host := range map[string]string{"a": "10.0.0.1", "moved": "10.0.0.9", "left": "10.0.0.3", "new": "10.0.0.4"} {
		if err := store.Set(settings.NodePrefix+name, settings.Node{Advertise: host, Bus: host + ":4222"}); err != nil {
			t.Fatal(err)
		}
	}
	dir := t.TempDir()
	written := remembered.State{Saved: store.Saved(), Epoch: 3, Members: []string{"a", "moved", "new"}}
	if err := written.Save(dir); err != nil {
		t.Fatal(err)
	}
	c := &configs.Config{Nodes: []configs.Node{
		{Name: "a", Advertise: "10.0.0.1", Bus: "0.0.0.0:4222", Data: dir},
		{Name: "moved", Advertise: "10.0.0.2", Bus: "0.0.0.0:4222", Data: t.TempDir()},
		{Name: "left", Advertise: "10.0.0.3", Bus: "0.0.0.0:4222", Data: t.TempDir()},
	}}
	for epoch, want := range map[uint64]string{1: "1 9 2 4", 4: "1 9 2 3 4"} { // a newer file may add "left" again
		c.Epoch = epoch
		servers := strings.Join(remembered.Known(c).Candidates(c).Servers(), " ")
		if got := strings.NewReplacer("nats://10.0.0.", "", ":4222", "").Replace(servers); got != want {
			t.Errorf("a file of epoch %d: servers = %s, want hosts %s", epoch, servers, want)
		}
	}
}

// The settings of a few thousand users are larger than a file that people write may be.
func TestLoad_LargeFile(t *testing.T) {
	dir := t.TempDir()
	saved := remembered.State{Members: slices.Repeat([]string{"a-member"}, configs.MaxFile/8)}
	if err := saved.Save(dir); err != nil {
		t.Fatal(err)
	}

	if got, err := remembered.Load(dir); err != nil || len(got.Members) != len(saved.Members) {
		t.Errorf("got %d members (%v), want %d", len(got.Members), err, len(saved.Members))
	}
}

func TestLoad_Damaged(t *testing.T) {
	for _, text := range []string{`{"entries":`, "\x00\x00\x00\x00"} {
		dir := t.TempDir()
		if err := os.WriteFile(filepath.Join(dir, remembered.FileName), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		if _, err := remembered.Load(dir); !errors.Is(err, events.ErrConfig) || !strings.Contains(err.Error(), "delete it") {
			t.Errorf("Load: got %v, want a configuration error that suggests deleting the file", err)
		}
	}
}

// TestLoad_ReleasedFormat reads the settings of a node of release 0.3.0, where alice was added and bob removed.
func TestLoad_ReleasedFormat(t *testing.T) {
	state, err := remembered.Load("../../nodes/store/testdata/cluster/0a1b54d")
	if err != nil || state.Epoch != 5 || strings.Join(state.Members, " ") != "linux mac pi" {
		t.Fatalf("Load returned %+v, %v", state, err)
	}
	store, err := settings.Restore(state.Saved, time.Now)
	if err != nil {
		t.Fatal(err)
	}
	var users []string
	for _, u := range store.Users() {
		users = append(users, u.Name+":"+string(u.Role))
	}
	if got := strings.Join(users, " "); got != "admin:admin alice:reader machine-mac:writer machine-pi:writer" {
		t.Errorf("the users are %s", got)
	}
	var mac settings.Node
	if !store.Get(settings.NodePrefix+"mac", &mac) || mac.TCP != "127.0.0.1:7402" || len(store.Keys("mac")) != 1 {
		t.Errorf("mac is at %+v, with the keys %v", mac, store.Keys("mac"))
	}
}

// TestLoad_ReleasedHistory reads the settings of a joined node of release 0.4.0, whose cluster file lacks the history.
func TestLoad_ReleasedHistory(t *testing.T) {
	state, err := remembered.Load("../../nodes/store/testdata/cluster/8b0147d")
	if err != nil || state.Node != "b" || len(state.Maps) != 1 {
		t.Fatalf("Load returned %+v, %v", state, err)
	}
	store, err := settings.Restore(state.Saved, time.Now)
	if err != nil {
		t.Fatal(err)
	}
	if got := store.Duration(settings.History, 0); got != 7*24*time.Hour {
		t.Errorf("history = %v, want 7 days", got)
	}
}
