package clustercmd

import (
	"testing"

	"dht/configs"
	"dht/events"
)

func TestInviteOptions_MapWith(t *testing.T) {
	const one, two = "otherwise", "otherwise,otherwise"
	server := configs.Node{Name: "new", Rule: "otherwise"}
	for name, tt := range map[string]struct {
		rules    string
		copies   events.Copies
		newcomer configs.Node
		flag     int
		want     events.Copies
	}{
		"second machine":           {one, 1, server, 0, 2},
		"third machine":            {two, 2, server, 0, 3},
		"fourth machine":           {threeEqual, 3, server, 0, 3},
		"beside a confined node":   {one + ",nothing", 1, server, 0, 2},
		"beside an overruled node": {one + ",nothing", 2, server, 0, 2},
		"with a rule":              {one, 1, configs.Node{Name: "new", Rule: "md5 % 2 == 0"}, 0, 2},
		"fewer copies by choice":   {two, 1, server, 0, 1},
		"every-match":              {one, events.EveryMatch, server, 0, events.EveryMatch},
		"leaf":                     {one, 1, configs.Node{Name: "new", Rule: "otherwise", Leaf: true}, 0, 1},
		"confined":                 {one, 1, configs.Node{Name: "new", Rule: `prefix "p/" only`}, 0, 1},
		"--copies 1":               {one, 1, server, 1, 1},
		"--copies 3":               {two, 1, server, 3, 3},
	} {
		o := inviteOptions{copies: tt.flag}
		after, err := o.mapWith(withRules(t, tt.copies, tt.rules), tt.newcomer)
		if err != nil {
			t.Errorf("%s: %v", name, err)
		} else if after.Copies() != tt.want {
			t.Errorf("%s: got %s copies, want %s", name, after.Copies(), tt.want)
		}
	}
}
