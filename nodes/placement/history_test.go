package placement_test

import (
	"fmt"
	"testing"

	"dht/events"
	"dht/nodes/placement"
)

// Undone lists the changes of the map that applying an outdated config file would revert.
func TestMap_Undone(t *testing.T) {
	at := func(epoch uint64, c events.Cluster) *placement.Map {
		c.Epoch = epoch
		m, err := placement.New(c)
		if err != nil {
			t.Fatal(err)
		}
		return m
	}
	const linux, mac, nas = "linux: md5 % 2 == 0", "mac: otherwise", "nas: otherwise"
	first := at(1, cluster(1, linux, mac))
	joined := at(2, cluster(1, linux, mac, nas)).After(first)
	edited := at(3, cluster(1, "linux: md5 % 4 == 0", mac, nas)).After(joined)
	copied := at(4, cluster(2, "linux: md5 % 4 == 0", nas)).After(edited)
	decoded, err := placement.New(copied.Cluster())
	if err != nil || decoded.ID() != copied.ID() {
		t.Fatal(decoded, err)
	}
	for _, c := range []struct {
		current *placement.Map
		file    events.Cluster
		since   uint64
		want    string
	}{
		{joined, cluster(1, linux, mac), 1, "[{2 joined nas}]"},
		{joined, cluster(1, linux, mac), 2, "[]"}, // the file's author has seen the change
		{joined, cluster(1, linux, mac, nas), 1, "[]"},
		{joined, cluster(1, linux, nas), 1, "[]"}, // mac did not join after epoch 1
		{edited, cluster(1, linux, mac), 1, "[{2 joined nas} {3 rule linux}]"},
		{edited, cluster(1, linux, mac, nas), 1, "[{3 rule linux}]"},
		// The epoch of the join is unknown.
		{at(7, cluster(1, linux, mac, nas)), cluster(1, linux, mac), 3, "[{0 joined nas}]"},
		{at(7, cluster(1, linux, mac, nas)), cluster(1, linux, mac), 7, "[]"},
		{decoded, cluster(1, "linux: md5 % 4 == 0", mac, nas), 3, "[{4 copies } {4 left mac}]"},
	} {
		if got := fmt.Sprint(c.current.Undone(at(1, c.file), c.since)); got != c.want {
			t.Errorf("epoch %d, file of epoch %d: got %s, want %s", c.current.Epoch(), c.since, got, c.want)
		}
	}
	for epoch := range uint64(100) {
		copied = at(5+epoch, cluster(events.Copies(1+epoch%2), linux, nas)).After(copied)
	}
	if n := len(copied.Cluster().Changes); n != 32 {
		t.Errorf("%d changes are remembered, want 32", n)
	}
}
