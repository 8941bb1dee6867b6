package doctor

import (
	"strings"
	"testing"

	"dht/client/monitor"
)

func TestStanding_NamesACommand(t *testing.T) {
	for _, test := range []struct {
		s     standing
		level Level
		do    string
	}{
		{standing{node: "pi", revoked: true, signer: "linux"}, Bad, "run on linux: dht invite pi"},
		{standing{node: "pi", revoked: true, hasCAKey: true}, Bad, "run: dht invite pi"},
		{standing{expired: []string{"pi"}, hasCAKey: true}, Bad, "run: dht certs"},
		{standing{expired: []string{"pi"}, skewedPeer: "pi"}, Bad, monitor.SetClock},
		{standing{newerCA: []string{"mac"}}, Bad, "run: dht recover TOKEN"},
		{standing{olderCA: []string{"pi", "pi"}, hasCAKey: true}, Bad, "run on pi: dht recover TOKEN"},
		{standing{noLogin: true, hasCAKey: true}, Bad, "run: dht recover"},
		{standing{invited: true, networkWorks: true, repliedPeer: "mac", peerDown: true}, Warn,
			"restore the backup of its cluster directory and start its node; " +
				"if it is lost and has no backup, run: dht recover"},
		{standing{invited: true, networkWorks: true, repliedPeer: "mac"}, Warn, "run: dht recover"},
		{standing{invited: true, networkWorks: true, repliedPeer: "mac", peerDown: true, signer: "linux"}, "", ""},
		{standing{invited: true, networkWorks: true, repliedPeer: "mac", dialsOnly: true}, Warn,
			"run on mac: dht recover"},
		{standing{invited: true, node: "pi", repliedPeer: "pi", peerDown: true}, Bad, "see dht help recover"},
		{standing{newerCA: []string{"mac"}, hasCAKey: true}, Bad, "run: dht invite mac"},
		{standing{invited: true}, "", ""},
		{standing{networkWorks: true, repliedPeer: "mac"}, "", ""},
	} {
		list := test.s.findings()
		got := append(list, Finding{})[0]
		if len(list) > 1 || got.Level != test.level || !strings.HasSuffix(got.Do, test.do) {
			t.Errorf("%+v: %v, want %s with %q", test.s, list, test.level, test.do)
		}
	}
}
