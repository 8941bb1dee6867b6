//go:build unix

package chaos_test

import (
	"context"
	"strings"
	"testing"

	"dht/nodes/nodetest/hosts"
	"dht/nodes/nodetest/needs"
)

// awaitNodesUp waits until dht status succeeds on the machine, and shows n nodes as up.
func (m machine) awaitNodesUp(t *testing.T, n int) {
	t.Helper()
	if !eventually(t, 2*startTimeout, func(context.Context) bool {
		p := m.start(t, "dht status --json")
		<-p.exited
		return p.cmd.ProcessState.Success() && strings.Count(p.output(), `"up":true`) == n
	}) {
		t.Fatalf("%s does not see %d nodes", m.dir, n)
	}
}

func (m machine) changeAddress(t *testing.T) {
	t.Helper()
	if err := m.Move(); err != nil {
		t.Fatal(err)
	}
}

// inviteMachine runs dht invite with args, and returns the newcomer's dht join.
func (m machine) inviteMachine(t *testing.T, newcomer machine, args string) *process {
	t.Helper()
	invite := m.start(t, "dht invite "+args)
	join := newcomer.start(t, "dht join "+invite.token())
	invite.wait(true)
	return join
}

// TestMove_WhileRunning moves the first machine, which has dialed no other, and then all machines at once.
func TestMove_WhileRunning(t *testing.T) {
	needs.Time(t)
	t.Parallel()
	_, machines := addMachines(t, "linux", "pi", "laptop")
	linux, pi, laptop := machines["linux"], machines["pi"], machines["laptop"]
	linux.bootstrap(t)
	linux.inviteMachine(t, laptop, "--user alice").wait(true)
	linux.inviteMachine(t, pi, "pi").await(readyPattern)
	laptop.awaitNodesUp(t, 2)
	linux.changeAddress(t)
	laptop.awaitNodesUp(t, 2) // its cluster file has only the old address of linux
	pi.start(t, "dht rules --live").wait(true).await("advertise = ." + linux.Addr().String())

	linux.changeAddress(t)
	pi.changeAddress(t)
	pi.start(t, "dht doctor").wait(false).await("(?s)run: dht reconnect HOST.*pi is listening")
	pi.start(t, "dht reconnect "+pi.Addr().String()).wait(false).await("another machine")
	for _, m := range []machine{pi, laptop} {
		m.start(t, "dht reconnect "+linux.Addr().String()).wait(true)
		m.awaitNodesUp(t, 2)
	}
}

// TestMove_ClientFollows moves one running node after the other, so that no address in the client's file remains.
func TestMove_ClientFollows(t *testing.T) {
	needs.Time(t)
	t.Parallel()
	_, machines := addMachines(t, "linux", "pi", "laptop")
	linux, pi, laptop := machines["linux"], machines["pi"], machines["laptop"]
	linux.bootstrap(t)
	linux.inviteMachine(t, pi, "pi").await(readyPattern)
	linux.inviteMachine(t, laptop, "--user alice --role writer").wait(true)
	report := laptop.start(t, "dht doctor --json").wait(true).output()
	for line := range strings.Lines(report) {
		if !strings.Contains(line, `"level":"ok"`) {
			t.Errorf("on a healthy client: %s", line)
		}
	}
	laptop.start(t, "env NATS_USER=alice NATS_PASSWORD=wrong dht reconnect "+pi.Addr().String()).wait(false).
		await("rejected the login.*correct the login")
	for _, m := range []machine{pi, linux} {
		m.changeAddress(t)
		linux.awaitNodesUp(t, 2)
		pi.awaitNodesUp(t, 2)
		laptop.start(t, "dht put greeting hello").wait(true)
	}
	laptop.start(t, "dht get greeting").wait(true)
}

// TestMove_RestoredFirstMachine restores a backup from before the others joined, at another address. Then a drained
// node returns as a leaf.
func TestMove_RestoredFirstMachine(t *testing.T) {
	needs.Time(t)
	t.Parallel()
	_, machines := addMachines(t, "linux", "pi", "phone")
	linux, pi, phone := machines["linux"], machines["pi"], machines["phone"]
	linux.start(t, "dht init home").wait(true)
	linux.start(t, "cp -r home backup").wait(true)
	linux.start(t, `sed -i 's/"unstarted":"[^"]*"/"unstarted":""/' backup/machine-*.json`).wait(true) // as from 0.14.0
	node := linux.start(t, "dht node")
	node.await(readyPattern)
	linux.inviteMachine(t, pi, "pi --copies 2")
	linux.start(t, "dht put greeting hello").wait(true)
	drained := linux.inviteMachine(t, phone, "phone --copies 2")
	linux.start(t, "dht drain phone --yes").wait(true)
	drained.stop()
	node.stop()

	linux.start(t, "rm -r home dht .config").wait(true)
	linux.start(t, "mv backup home").wait(true)
	linux.changeAddress(t)
	node = linux.start(t, "dht -c home/cluster.toml node")
	node.await("(?s)home is now this user's default cluster.*" + readyPattern)
	linux.start(t, "dht doctor").await("run: dht reconnect HOST")
	linux.start(t, "dht put early bird").wait(true)
	linux.start(t, "dht reconnect "+pi.Addr().String()).wait(true)
	node.await("(?s)fetching the keys.*" + readyPattern)
	linux.start(t, node.await(`dht dump --data [^"]+`)).wait(true)
	pi.start(t, "dht get early").wait(true).await("^bird$")
	linux.start(t, "dht get greeting").wait(true).await("^hello$")

	phone.start(t, "rm -r .config dht").wait(true)
	phone.Set(hosts.Link{DialsOnly: true})
	invite := linux.start(t, "dht invite phone --yes")
	phone.start(t, "dht join "+invite.token()).await("(?s)7401, 6222.*" + readyPattern)
	invite.wait(true).await("(?s)becomes a leaf.*phone stores no keys")
}

// A backup from before the first start shows no run. Started elsewhere, it must not pass for an empty cluster.
func TestBackup_FromBeforeTheFirstStart(t *testing.T) {
	needs.Time(t)
	t.Parallel()
	_, machines := addMachines(t, "linux")
	linux := machines["linux"]
	linux.start(t, "dht init home linux="+linux.Addr().String()).wait(true)
	linux.start(t, "cp -R home backup").wait(true)

	node := linux.start(t, "dht node")
	node.await(readyPattern)
	linux.start(t, "dht put orders 500").wait(true)
	node.stop()

	linux.start(t, "dht -c backup/cluster.toml node --data empty")
	needs.Until(t, "the node reports its missing data", func() bool {
		get := linux.start(t, "dht -c backup/cluster.toml get orders").wait(false).output()
		if strings.Contains(get, "not found") {
			t.Fatalf("the key seems absent: %s", get)
		}
		return strings.Contains(get, "a copy from before its first start")
	})
	linux.start(t, "dht -c backup/cluster.toml confirm-loss linux").wait(true)
	linux.start(t, "dht -c backup/cluster.toml put orders 1").wait(true)
}
