//go:build unix

package chaos_test

import (
	"strings"
	"testing"

	"dht/nodes/nodetest/needs"
)

// TestJoinedMachine_Advice checks what commands say on a machine whose files date from its join.
func TestJoinedMachine_Advice(t *testing.T) {
	needs.Time(t)
	t.Parallel()
	_, machines := addMachines(t, "linux", "mac", "pi")
	linux, pi := machines["linux"], machines["pi"]
	linux.bootstrap(t)
	linux.admit(t, machines["mac"], "mac")
	node, _ := linux.admit(t, pi, "pi")

	// Its users file lacks the users that were added since.
	pi.start(t, "dht users list --json").wait(true).await("warning: .* may lack users: .*requires an admin")

	// Applications need the Redis port of the node's last run.
	node.stop()
	node = pi.start(t, "dht node --redis 127.0.0.1:6379")
	node.await(readyPattern)
	node.stop()
	pi.start(t, "dht doctor").wait(false).await("run: dht node pi --redis 127.0.0.1:6379")

	// Applying its cluster file would undo all later changes.
	linux.start(t, "dht drain pi --copies 2 --keep-access --yes").wait(true)
	node = pi.start(t, "dht node")
	node.await("(?s)last ran with --redis.*run dht invite pi")
	if strings.Contains(node.output(), "dht apply") {
		t.Errorf("the node advises dht apply:\n%s", node.output())
	}
}
