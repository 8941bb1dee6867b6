package nodecmd

import (
	"errors"
	"testing"

	"dht/configs"
	"dht/events"
)

func TestCheckHubRemains(t *testing.T) {
	nodes := []configs.Node{
		{Name: "linux", Hub: "10.0.0.5:7422"},
		{Name: "mac", Hub: "10.0.0.6:7422"},
		{Name: "pi"},
		{Name: "phone", Leaf: true},
	}

	for what, tc := range map[string]struct {
		name    string
		revoked []string
		nats    []string
		want    error
	}{
		"one of two hubs": {"linux", nil, nil, nil},
		"the last hub":    {"linux", []string{"mac"}, nil, events.ErrRefused},
		"no hub":          {"pi", []string{"mac"}, nil, nil},
		"a leaf":          {"phone", []string{"mac"}, nil, nil},
		"no leaf remains": {"linux", []string{"mac", "phone"}, nil, nil},
		"a second time":   {"linux", []string{"linux", "mac"}, nil, nil},
		"outside servers": {"linux", []string{"mac"}, []string{"nats://10.0.0.7"}, nil},
	} {
		err := checkHubRemains(&configs.Config{Nodes: nodes, NATS: tc.nats}, tc.revoked, tc.name)
		if !errors.Is(err, tc.want) {
			t.Errorf("%s: got %v, want %v", what, err, tc.want)
		}
	}
}
