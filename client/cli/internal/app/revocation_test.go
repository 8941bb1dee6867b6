package app

import (
	"strings"
	"testing"

	"dht/client"
	"dht/events"
)

func TestRevocation_WarnsOfCAKey(t *testing.T) {
	const has, lacks = events.CAKeyPresent, events.CAKeyAbsent
	for name, tt := range map[string]struct {
		own, other string // empty for a node that is down
		want       string
	}{
		"it reports the key":            {has, lacks, "It has the CA key"},
		"both report the key":           {has, has, "It has the CA key"},
		"it reports none":               {lacks, lacks, ""},
		"it is off":                     {"", lacks, "It may have the CA key"},
		"both are off":                  {"", "", "It may have the CA key"},
		"it is off, and pi has the key": {"", has, ""},
	} {
		nodes := []client.NodeStatus{
			{Name: "nas", Up: tt.own != "", Info: events.Info{CAKey: tt.own}},
			{Name: "pi", Up: tt.other != "", Info: events.Info{CAKey: tt.other}},
		}
		r := Revocation{Node: "nas"}
		if got, _, _ := strings.Cut(r.caKeyWarning(nodes), ","); got != tt.want {
			t.Errorf("%s: got %q, want %q", name, got, tt.want)
		}
	}
}
