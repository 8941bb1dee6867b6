package cli_test

import (
	"os"
	"os/exec"
	"strings"
	"testing"

	"dht/nodes/nodetest/needs"
)

// occupiedPort starts the example while another NATS server has the port of its first node. It needs its own network
// namespace, because the example has fixed ports.
const occupiedPort = `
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

func TestUp_PortInUse(t *testing.T) {
	t.Parallel()
	runIsolated(t, occupiedPort,
		"127.0.0.1:4222 is in use, so all ports are raised by 100.", "run commands like this: ", " status\n",
		"Ready.", "http://127.0.0.1:8501/", `"name":"linux","up":true`, `"name":"android","up":true`, "hello 0\n",
		"no answer", "5\n", // the nodes have stopped, and the raised ports are forgotten
		"Ready.", "http://127.0.0.1:8401/", "hello 0\n",
	)
}

// threeCopies runs the example with one copy, then with three, then with one again.
const threeCopies = `
ip link set lo up
start() {
	rm -f up.log
	dht up "$@" 2>up.log & up=$!
	until grep -qs 'eady\.' up.log; do sleep 0.05; done
	grep -v ' │ ' up.log
}
stop() { kill -INT $up; wait $up; }
start
dht put greeting one
dht up --copies 3; echo $?
stop
start --copies 3
dht get greeting; echo $?
dht put greeting three --level all
dht rules --live | grep copies
stop
start
dht get greeting; echo " $?"
stop
start --copies 3
dht get greeting; echo " $?"
stop
`

func TestUp_Copies(t *testing.T) {
	t.Parallel()
	runIsolated(t, threeCopies,
		"Ready.", "stored on android\n", "the example is already running with copies = 1: stop it first\n1\n",
		`Starting the example "three-copies"`, "Ready.", "/\n\ndht: key not found\n3\nstored on ", ", ", " and ",
		"copies = 3\n",
		"Ready.", "one 0\n",
		"Ready.", "three 0\n")
}

// runIsolated runs a shell script with its own network and home directory, and checks that the output contains the
// wanted texts in order.
func runIsolated(t *testing.T, script string, wanted ...string) {
	t.Helper()
	needs.Programs(t, "unshare", "ip")
	if out, err := exec.Command("unshare", "-rn", "ip", "link", "set", "lo", "up").CombinedOutput(); err != nil {
		t.Skipf("cannot create a network namespace with unshare and ip: %v: %s", err, out)
	}
	cmd := exec.Command("unshare", "-rn", "sh", "-c", script)
	cmd.Dir = t.TempDir()
	cmd.Env = append(os.Environ(), "HOME="+cmd.Dir, "XDG_STATE_HOME=", "XDG_DATA_HOME=", "NO_COLOR=1")
	out, err := cmd.CombinedOutput()
	rest := string(out)
	for _, want := range wanted {
		_, after, found := strings.Cut(rest, want)
		if !found {
			t.Fatalf("%v; the output\n%s\nlacks, in order: %s", err, out, want)
		}
		rest = after
	}
}
