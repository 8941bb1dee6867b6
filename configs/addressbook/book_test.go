package addressbook

import (
	"strings"
	"testing"

	"dht/configs"
)

func TestRoutes(t *testing.T) {
	c := &configs.Config{Nodes: []configs.Node{{Name: "a", Route: "0.0.0.0:1", Advertise: "a.lan"},
		{Name: "b", Route: "127.0.0.1:2"}, {Name: "phone", Leaf: true}}}
	for i, want := range []string{"a.lan:1 127.0.0.1:2", "a.lan:1"} {
		if got := strings.Join(routeAddrs(c, c.Nodes[i]), " "); got != want {
			t.Errorf("%s dials %s, want %s", c.Nodes[i].Name, got, want)
		}
	}
}
