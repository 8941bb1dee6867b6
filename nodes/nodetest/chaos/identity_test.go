//go:build unix

package chaos_test

import (
	"testing"

	"dht/nodes/nodetest/needs"
)

// TestDataDirectory_StaysWithItsCluster checks that a node finds its own data, and takes no other cluster's.
func TestDataDirectory_StaysWithItsCluster(t *testing.T) {
	needs.Time(t)
	t.Parallel()
	_, machines := addMachines(t, "linux")
	m := machines["linux"]
	run := func(command string) *process { return m.start(t, command).wait(true) }
	serve := func(env, command, want string) {
		t.Helper()
		node := m.start(t, "env "+env+" dht -c home/cluster.toml node")
		node.await(readyPattern)
		run(command).await(want)
		node.stop()
	}
	create := "dht init home a=" + m.Addr().String()
	run(create)
	serve("", "dht put greeting hello", "stored")
	serve("HOME=$PWD/other XDG_DATA_HOME=$PWD/other", "dht get greeting", "^hello$")

	run("rm -r home/tls")
	run("dht certs --offline")
	for _, files := range []string{"dht/home/a/node.json", "dht/home/a/node.json && rm dht/home/a/settings.json"} {
		run("sh -c 'cp /dev/null " + files + "'")
		m.start(t, "dht node").wait(false).await("dht fsck --repair")
		run(m.start(t, "dht doctor").wait(false).await(`dht fsck --repair \S+`)).await("repaired")
		serve("", "dht get greeting", "^hello$")
	}

	run("rm -r home")
	run(create).await("a will not start")
	m.start(t, "dht node").wait(false).await("dht/home/a belongs to another cluster")
	run(m.start(t, "dht doctor").wait(false).await(`mv \S+ \S+`))
	serve("", "dht put greeting again", "stored")
}
