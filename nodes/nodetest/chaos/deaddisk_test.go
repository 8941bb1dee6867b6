//go:build unix

package chaos_test

import (
	"maps"
	"strings"
	"testing"

	"dht/nodes/nodetest/needs"
)

// moveToDisk copies the data of the stopped node pi to the directory disk, and starts the node there.
func (m machine) moveToDisk(t *testing.T) *process {
	t.Helper()
	m.start(t, "cp -R dht/home/pi disk").wait(true)
	node := m.start(t, "dht node --data disk")
	node.await(readyPattern)
	return node
}

// refuseJoin runs a dht join that must fail without a change. It returns the command that is advised for a lost disk.
func (m machine) refuseJoin(t *testing.T, args string) (advised string) {
	t.Helper()
	before := m.files(t)
	join := m.start(t, "dht join "+args).wait(false)
	join.await("The token was not used")
	if !maps.Equal(before, m.files(t)) {
		t.Error("the refused join has changed files")
	}

	_, advised, _ = strings.Cut(join.await(`if the first is lost[^;]*run: [^;\n]+`), "run: ")
	return advised
}

// A node's data disk dies, and its default directory still has the data from before the move to that disk.
func TestDeadDisk_SeveralCopies(t *testing.T) {
	needs.Time(t)
	t.Parallel()
	_, machines := addMachines(t, "linux", "pi")
	linux, pi := machines["linux"], machines["pi"]
	linux.bootstrap(t)
	node, _ := linux.admit(t, pi, "pi --copies 2")
	node.stop()
	node = pi.moveToDisk(t)
	linux.start(t, "dht put door locked --timeout 1m").wait(true)
	node.stop()
	pi.start(t, "rm -r disk").wait(true)

	const advice = `if the first is lost, run: mv \S+/pi \S+/pi.old;`
	pi.start(t, "dht node").wait(false).await(advice)
	pi.start(t, "dht doctor").wait(false).await(advice)

	invite := linux.start(t, "dht invite pi")
	pi.refuseJoin(t, invite.token()+" --service")
	pi.start(t, pi.refuseJoin(t, invite.token())).wait(true)
	pi.start(t, "dht join "+invite.token()).await(readyPattern)
	invite.wait(true)
	pi.start(t, "dht get door --timeout 1m").wait(true).await("locked")
}

// With one copy, the default directory has all that is left of the keys. The node cannot even start from it, because
// its key is revoked, but the choice counts for the join.
func TestDeadDisk_OneCopy(t *testing.T) {
	needs.Time(t)
	t.Parallel()
	_, machines := addMachines(t, "linux", "pi")
	linux, pi := machines["linux"], machines["pi"]
	linux.bootstrap(t)
	node, _ := linux.admit(t, pi, `pi --copies 1 --rule 'prefix "door"'`)
	linux.start(t, "dht put door open --timeout 1m").wait(true)
	node.stop()
	node = pi.moveToDisk(t)
	linux.start(t, "dht revoke pi").wait(true)
	node.wait(false)
	pi.start(t, "rm -r disk").wait(true)

	invite := linux.start(t, "dht invite pi")
	advised := pi.refuseJoin(t, invite.token())
	pi.start(t, advised).wait(false).await("revoked")
	pi.start(t, "dht join "+invite.token()).await(readyPattern)
	invite.wait(true)
	pi.start(t, "dht get door --timeout 1m").wait(true).await("open")
}
