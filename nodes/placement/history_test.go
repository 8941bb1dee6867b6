package placement_test

import (
	"fmt"
	"testing"

	"dht/events"
	"dht/nodes/placement"
)

// TestMap_Undone: nas joins and another rule is edited; who edits an older file is told what that takes back.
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
	travelled, err := placement.New(copied.Cluster())
	if err != nil || travelled.ID() != copied.ID() {
		t.Fatal(travelled, err)
	}
	for _, c := range []struct {
		in    *placement.Map
		by    events.Cluster
		since uint64
		want  string
	}{
		{joined, cluster(1, linux, mac), 1, "[{2 joined nas}]"},
		{joined, cluster(1, linux, mac), 2, "[]"}, // he has seen it
		{joined, cluster(1, linux, mac, nas), 1, "[]"},
		{joined, cluster(1, linux, nas), 1, "[]"}, // mac was there all the time
		{edited, cluster(1, linux, mac), 1, "[{2 joined nas} {3 rule linux}]"},
		{edited, cluster(1, linux, mac, nas), 1, "[{3 rule linux}]"},
		{at(7, cluster(1, linux, mac, nas)), cluster(1, linux, mac), 3, "[{0 joined nas}]"}, // nobody knows when
		{at(7, cluster(1, linux, mac, nas)), cluster(1, linux, mac), 7, "[]"},
		{travelled, cluster(1, "linux: md5 % 4 == 0", mac, nas), 3, "[{4 copies } {4 left mac}]"},
	} {
		if got := fmt.Sprint(c.in.Undone(at(1, c.by), c.since)); got != c.want {
			t.Errorf("epoch %d, by a file of %d: %s, want %s", c.in.Epoch(), c.since, got, c.want)
		}
	}
	for epoch := range uint64(100) {
		copied = at(5+epoch, cluster(events.Copies(1+epoch%2), linux, nas)).After(copied)
	}
	if n := len(copied.Cluster().Changes); n != 32 {
		t.Errorf("%d changes are remembered", n)
	}
}
