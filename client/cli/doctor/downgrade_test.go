package doctor

import (
	"strings"
	"testing"

	"dht/client"
	"dht/events"
)

func TestDowngrade(t *testing.T) {
	idle := client.NodeStatus{Name: "a", Up: true}
	for _, tt := range []struct {
		status []client.NodeStatus
		level  Level
		says   string
	}{
		{[]client.NodeStatus{idle}, OK, "no transaction is unfinished"},
		{nil, Bad, "no node answers"},
		{[]client.NodeStatus{idle, {Name: "b"}}, Bad, "no answer from b"},
		{[]client.NodeStatus{idle, {Name: "b", Up: true, Info: events.Info{LockedKeys: 1}}}, Bad, "unfinished on b"},
	} {
		if got := Downgrade(tt.status); got.Level != tt.level || !strings.Contains(got.Says, tt.says) {
			t.Errorf("got %+v, want %s and %q", got, tt.level, tt.says)
		}
	}
}
