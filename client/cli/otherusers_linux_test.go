package cli_test

import (
	"os"
	"os/exec"
	"strings"
	"testing"

	"dht/nodes/nodetest/needs"
)

// twoUsers runs the example, and then a broker, as one ordinary user. Another user and root try to use them.
const twoUsers = `
ip link set lo up
cp "$(command -v dht)" . && mkdir 65532 65533 && chown 65532 65532 && chown 65533 65533
as() { uid=$1; shift; exec env HOME=$PWD/$uid setpriv --reuid $uid --regid $uid --clear-groups ./dht "$@"; }
try() { out=$(as "$@" 2>&1); echo "$1: $? $out"; }
start() {
	rm -f log
	as 65532 "$@" 2>log & pid=$!
	until grep -qsE 'eady\.|"ready","url' log; do kill -0 $pid || { cat log; exit 1; }; sleep 0.05; done
}
stop() { kill -TERM $pid; wait $pid; echo "warnings: $(grep -c 'belongs to another user;' log)"; }

start up
try 65532 put greeting hello
try 0 get greeting
try 65533 get greeting
try 65533 --tcp 127.0.0.1:7401 put greeting bye
try 65532 get greeting
stop

start up --insecure
try 65533 get greeting
stop

start broker
try 65533 get greeting
stop
start broker --insecure
try 65533 get greeting --timeout 300ms
stop
`

func TestUp_KeepsOtherUsersOut(t *testing.T) {
	if testing.Short() {
		t.Skip("slow")
	}
	t.Parallel()
	needs.OtherUser(t)
	needs.Programs(t, "unshare", "ip", "setpriv")
	dir, err := os.MkdirTemp("", "dht-users-") // the parent of t.TempDir is private
	if err != nil || os.Chmod(dir, 0o755) != nil {
		t.Fatal(err)
	}
	defer os.RemoveAll(dir)

	cmd := exec.Command("unshare", "-n", "sh", "-c", twoUsers)
	cmd.Dir = dir
	cmd.Env = append(os.Environ(), "XDG_STATE_HOME=", "XDG_DATA_HOME=", "XDG_CONFIG_HOME=", "TMPDIR=", "NO_COLOR=1")
	out, err := cmd.CombinedOutput()

	rest := string(out)
	for _, want := range []string{
		"65532: 0 stored", "0: 0 hello\n", "65533: 4 ", "belongs to another user of this machine", "--insecure",
		"65533: 4 dht: refused: ", "the client belongs to another user", "65532: 0 hello\n",
		"65533: 0 hello\n", "warnings: 0\n",
		"65533: 4 ", "warnings: 1\n", "65533: 5 ", "warnings: 0\n",
	} {
		_, after, found := strings.Cut(rest, want)
		if !found {
			t.Fatalf("%v; the output\n%s\nlacks, in order: %s", err, out, want)
		}
		rest = after
	}
}
