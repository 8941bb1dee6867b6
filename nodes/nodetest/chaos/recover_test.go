//go:build unix

package chaos_test

import (
	"context"
	"os"
	"slices"
	"strings"
	"testing"

	"dht/configs/remembered"
	"dht/nodes/nodetest/hosts"
	"dht/nodes/nodetest/needs"
)

// admit invites another machine from m, and returns that machine's process and the finished invitation.
func (m machine) admit(t *testing.T, other machine, args string) (node, invite *process) {
	t.Helper()
	invite = m.start(t, "dht invite "+args)
	node = other.start(t, "dht join "+invite.token())
	return node, invite.wait(true)
}

// TestInvite_MemberReturns uses two machines, so no map can change while one is down.
func TestInvite_MemberReturns(t *testing.T) {
	needs.Time(t)
	t.Parallel()
	_, machines := addMachines(t, "linux", "pi", "new")
	linux, pi := machines["linux"], machines["pi"]
	linux.bootstrap(t)
	node, _ := linux.admit(t, pi, "pi --copies 2")
	linux.start(t, "dht put greeting hello").wait(true)
	node.stop()

	linux.start(t, `dht invite pi --rule 'prefix "x"'`).wait(false).await("omit --rule")
	unused := linux.start(t, "dht invite pi")
	token := unused.token()
	node = pi.start(t, "dht node")
	node.await(readyPattern)
	machines["new"].start(t, "dht join "+token).wait(false).await("it is running")
	unused.stop()
	pi.start(t, "dht get greeting").wait(true)
	node.stop()

	node, invite := linux.admit(t, machines["new"], "pi")
	invite.await("pi is back in service")
	machines["new"].start(t, "dht put greeting bye").wait(true)
	pi.start(t, "dht doctor").wait(false).await("the key of pi was revoked.*dht invite pi")
	node.stop()

	linux.admit(t, pi, "pi") // with its old files, and outdated data
	pi.start(t, "dht get greeting").wait(true).await("^bye$")
	linux.start(t, "dht apply home/cluster.toml --yes").wait(true).await("already has these settings. It stays at epoch 3")
}

func TestRecover_WithoutBackup(t *testing.T) {
	needs.Time(t)
	t.Parallel()
	_, machines := addMachines(t, "linux", "mac", "pi", "laptop")
	linux, mac, pi, laptop := machines["linux"], machines["mac"], machines["pi"], machines["laptop"]
	linux.start(t, "dht init home linux="+linux.Addr().String()).wait(true).await("Back up the directory home")
	first := linux.start(t, "dht node")
	first.await(readyPattern)
	linux.admit(t, mac, "mac")
	linux.start(t, "dht drain linux --copies 1 --dry-run").wait(true).await("only node with the CA key")
	linux.admit(t, pi, "pi --copies 3")
	linux.admit(t, laptop, "--user alice")
	linux.start(t, "dht put greeting hello").wait(true)
	mac.start(t, "dht recover --yes").wait(false).await("linux is running and has the CA key")
	oldLogin, err := os.ReadFile(linux.dir + "/home/login")
	if err != nil {
		t.Fatal(err)
	}
	first.stop()

	mac.start(t, "dht doctor").wait(false).await(`(?m)run: dht recover$`)
	token := mac.start(t, "dht recover --yes").wait(true).token()
	pi.start(t, "dht doctor").wait(false).await("run: dht recover TOKEN")
	pi.start(t, "dht recover "+token).wait(true)
	laptop.start(t, "dht recover "+token).wait(true)
	mac.start(t, "env NATS_USER=admin NATS_PASSWORD="+strings.Fields(string(oldLogin))[1]+" dht status").wait(false)
	mac.start(t, "dht revoke linux").wait(true)
	linux.start(t, "dht recover "+token).wait(false).await("revoked or unknown")
	_, invite := mac.admit(t, linux, "linux")
	if strings.Contains(invite.output(), "Revoked the key") {
		t.Errorf("dht invite repeats the report of dht revoke:\n%s", invite.output())
	}
	for _, m := range machines {
		m.start(t, "dht get greeting").wait(true).await("^hello$")
	}
}

// TestRecover_AfterChanges recovers on a machine whose file predates the last join, a drain and a change of copies.
func TestRecover_AfterChanges(t *testing.T) {
	needs.Time(t)
	t.Parallel()
	_, machines := addMachines(t, "linux", "old", "mac", "pi")
	linux, old, mac, pi := machines["linux"], machines["old"], machines["mac"], machines["pi"]
	linux.start(t, "dht init home linux="+linux.Addr().String()).wait(true)
	first := linux.start(t, "dht node")
	first.await(readyPattern)
	formerMember, _ := linux.admit(t, old, "old")
	linux.admit(t, mac, "mac")
	linux.admit(t, pi, "pi --copies 3")
	if output := linux.start(t, "dht certs --name dht.example").wait(true).output(); strings.Contains(output, "hosts") {
		t.Errorf("no machine was set up with files, but dht certs mentions hosts: %s", output)
	}
	linux.start(t, "dht drain old --keep-access --yes").wait(true)
	old.start(t, "dht doctor").wait(true).await("(?s)old has left the cluster.*old is listening on its ports")
	if !eventually(t, startTimeout, func(context.Context) bool { // until then old still counts as leaving
		state, err := remembered.Load(mac.dir + "/dht/home/mac")
		return err == nil && !slices.Contains(state.Members, "old")
	}) {
		t.Fatal("mac has not completed the drain")
	}
	first.stop()

	old.start(t, "dht recover --yes").wait(false).await("old has left the cluster")
	token := mac.start(t, "dht recover --yes").wait(true).token()
	pi.start(t, "dht recover "+token).wait(true)
	old.start(t, "dht recover "+token).wait(false).await("old has left the cluster.*dht invite old")
	mac.start(t, "dht rules").wait(true).await("copies = 3")
	mac.start(t, "dht apply .config/dht/cluster.toml --yes").wait(true).await("already has these settings")
	mac.start(t, "dht certs").wait(true)
	mac.start(t, "grep -c "+pi.Addr().String()+" .config/dht/cluster.toml").wait(true)
	mac.admit(t, linux, "linux")
	formerMember.stop()
	formerMember, _ = mac.admit(t, old, "old")
	old.start(t, "dht status").wait(true)

	formerMember.stop()
	old.start(t, "rm .config/dht/tls/old.pem").wait(true)
	old.start(t, "dht doctor").wait(false).await("old.pem.*dht invite old")
	mac.admit(t, old, "old")
	old.start(t, "dht put greeting hello").wait(true)
}

// A machine that was stopped during its drain has the only copy of some keys, and keeps them when it is invited again.
func TestInvite_DuringDrain(t *testing.T) {
	needs.Time(t)
	t.Parallel()
	_, machines := addMachines(t, "linux", "pi")
	linux, pi := machines["linux"], machines["pi"]
	linux.bootstrap(t)
	invite := linux.start(t, `dht invite pi --copies 1 --rule 'prefix "pi/"'`)
	node := pi.start(t, "dht join "+invite.token())
	invite.wait(true)
	linux.start(t, `sh -c 'head -c 900000 /dev/urandom > value && dht put pi/key < value'`).wait(true)
	pi.Set(hosts.Link{Up: 1_000_000}) // the value takes seconds to move
	linux.start(t, "dht drain pi --yes").await("now at epoch")
	_ = node.cmd.Process.Kill()
	node.wait(false)
	pi.Set(hosts.Link{})

	invite = linux.start(t, "dht invite pi")
	pi.start(t, "dht join "+invite.token())
	invite.wait(true)
	linux.start(t, `sh -c 'dht get pi/key | cmp - value'`).wait(true)
}

// TestJoin_BesideDeadMember follows the advice for a change that waits for a dead member, and for a machine that has
// the address of one.
func TestJoin_BesideDeadMember(t *testing.T) {
	needs.Time(t)
	t.Parallel()
	_, machines := addMachines(t, "linux", "mac", "pi", "nas")
	linux, nas := machines["linux"], machines["nas"]
	linux.bootstrap(t)
	linux.inviteMachine(t, machines["mac"], "mac --copies 1")
	linux.inviteMachine(t, machines["pi"], "pi").stop()
	invite := linux.start(t, "dht invite nas")
	node := nas.start(t, "dht join "+invite.token())
	drain := invite.await("drain pi.*")
	linux.start(t, "dht doctor").await(drain)
	linux.start(t, "dht "+drain+" --yes").wait(true)
	invite.wait(true)

	node.stop()
	nas.start(t, "rm -r .config dht").wait(true)
	invite = linux.start(t, "dht invite box")
	drain = nas.start(t, "dht join "+invite.token()).wait(false).await("dht drain nas.*")
	linux.start(t, drain+" --yes").wait(true)
	nas.start(t, "dht join "+invite.token()).await(readyPattern)
	invite.wait(true)
}
