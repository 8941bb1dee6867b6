package upcmd

import (
	"testing"

	"dht/client"
	"dht/configs"
)

func TestHasUnappliedRule(t *testing.T) {
	const original, other = "sha1 % 3 == 0", "sha1 % 3 == 2"
	withRule := func(rule string) *configs.Config {
		return &configs.Config{Nodes: []configs.Node{{Name: "mac", Rule: rule}}}
	}

	for name, test := range map[string]struct {
		inFile, running string
		want            bool
	}{
		"an edit":                         {other, original, true},
		"an edit that was applied":        {other, other, false},
		"the same, in another spelling":   {"sha1%3==2", other, false},
		"a change made with another file": {original, other, false},
	} {
		status := []client.NodeStatus{{Name: "mac", Rule: test.running}, {Name: "pi", Rule: "otherwise"}}
		if got := hasUnappliedRule(withRule(test.inFile), withRule(original), status); got != test.want {
			t.Errorf("%s: got %t, want %t", name, got, test.want)
		}
	}
}
