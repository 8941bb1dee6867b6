package doctor

import (
	"strings"
	"testing"

	"dht/client"
	"dht/client/monitor"
	"dht/events"
)

// A node that is leaving is not in the status, but still has the only copy of its keys.
func TestVerdict_LeavingNodeIsDown(t *testing.T) {
	members := []events.Member{{Name: "linux", Rule: "otherwise"}, {Name: "pi", Rule: "otherwise"}}
	info := events.Info{
		Cluster: events.Cluster{Name: "home", Epoch: 2, Copies: 1, Nodes: members[:1]},
		Earlier: []events.Cluster{{Name: "home", Epoch: 1, Copies: 1, Nodes: members}},
	}
	m := Machine{
		Status: []client.NodeStatus{{Name: "linux", Rule: "otherwise", Up: true, Info: info}},
		Change: &monitor.Progress{Down: []string{"pi"}},
	}

	if got, want := m.Verdict(), "Some keys may be unavailable without pi."; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
	if got := lines(m.withFindings(nil, standing{})); !strings.Contains(got, "is waiting for pi") {
		t.Errorf("the findings do not name pi: %q", got)
	}
}

func TestVerdict_WithoutStatus(t *testing.T) {
	config := load(t, 1, hosts)
	config.TLS = "certs"

	for _, tt := range []struct {
		statusErr   error
		beforeStart bool
		want        string
	}{
		{events.ErrUnreachable, false, "No node answers, so no keys are available from here."},
		{events.ErrUnreachable, true, ""},
		{events.ErrPermission, false, ""},
	} {
		m := Machine{Config: config, StatusErr: tt.statusErr, BeforeStart: tt.beforeStart}
		if got := m.Verdict(); got != tt.want {
			t.Errorf("%+v: got %q", tt, got)
		}
	}
}

func TestWorstFirst(t *testing.T) {
	findings := []Finding{
		{Level: OK, Says: "d"},
		{Level: Warn, Says: "b"},
		{Level: Bad, Says: "a"},
		{Level: Warn, Says: "c"},
	}

	got := ""
	for _, f := range WorstFirst(findings) {
		got += f.Says
	}
	if got != "abcd" {
		t.Errorf("got the order %s, want abcd", got)
	}
}
