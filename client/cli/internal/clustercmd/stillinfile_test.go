package clustercmd

import (
	"testing"

	"dht/configs"
)

func TestIsValidWithout(t *testing.T) {
	for name, tt := range map[string]struct {
		change func(*configs.Config)
		want   bool
	}{
		"nothing needs it": {func(*configs.Config) {}, true},
		"the copies":       {func(c *configs.Config) { c.Copies = 2 }, false},
		"the rules":        {func(c *configs.Config) { c.Nodes[0].Rule = `prefix "a"` }, false},
		"a leaf":           {func(c *configs.Config) { c.Nodes[0].Leaf = true }, false},
	} {
		c := configs.Config{Name: "home", Epoch: 1, Copies: 1, Nodes: []configs.Node{
			{Name: "a", Rule: "otherwise", Bus: "127.0.0.1:1"},
			{Name: "b", Rule: "otherwise", Bus: "127.0.0.1:2", Hub: "127.0.0.1:3"},
		}}
		tt.change(&c)
		if got := isValidWithout(c, "b"); got != tt.want {
			t.Errorf("%s: got %v, want %v", name, got, tt.want)
		}
	}
}
