package cli_test

import (
	"os"
	"os/exec"
	"strings"
	"testing"

	"dht/nodes/nodetest/needs"
)

// besideNATS starts the example on a machine where a NATS server has the port of its first node. The network is one of
// its own, for the example has fixed ports.
const besideNATS = `
ip link set lo up
dht broker --listen 127.0.0.1:4222 2>broker.log & nats=$!
until grep -qs ready broker.log; do sleep 0.05; done
dht up 2>up.log & up=$!
until grep -qs 'eady\.' up.log; do sleep 0.05; done
grep -v INF up.log
dht status --json && dht put greeting hello && dht get greeting; echo " $?"
kill -INT $up; wait $up
dht get greeting --timeout 300ms; echo $?
kill -INT $nats; wait $nats
rm up.log # or its Ready may be read before the next one empties it
dht up 2>up.log & up=$!
until grep -qs 'eady\.' up.log; do sleep 0.05; done
grep -v INF up.log
dht get greeting; echo " $?"
kill -INT $up; wait $up
`

func TestUp_BesideANATSServer(t *testing.T) {
	t.Parallel()
	needs.Programs(t, "unshare", "ip")
	if out, err := exec.Command("unshare", "-rn", "ip", "link", "set", "lo", "up").CombinedOutput(); err != nil {
		t.Skipf("it needs a network of its own, by unshare and ip: %v: %s", err, out)
	}
	cmd := exec.Command("unshare", "-rn", "sh", "-c", besideNATS)
	cmd.Dir = t.TempDir()
	cmd.Env = append(os.Environ(), "HOME="+cmd.Dir, "XDG_STATE_HOME=", "XDG_DATA_HOME=", "NO_COLOR=1")
	out, err := cmd.CombinedOutput()
	rest := string(out)
	for _, want := range []string{
		"Another program has 127.0.0.1:4222, so all ports are higher by 100. Your commands find the nodes there.\n",
		"Ready.", "http://127.0.0.1:8501/", `"name":"linux","up":true`, `"name":"android","up":true`, "hello 0\n",
		"no answer", "5\n", // they have gone, and so have their ports
		"Ready.", "http://127.0.0.1:8401/", "hello 0\n",
	} {
		_, after, found := strings.Cut(rest, want)
		if !found {
			t.Fatalf("%v, it says\n%s\nand not behind that: %s", err, out, want)
		}
		rest = after
	}
}
