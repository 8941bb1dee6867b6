//go:build unix

package chaos_test

import (
	"fmt"
	"regexp"
	"strings"
	"testing"

	"dht/nodes/nodetest/hosts"
	"dht/nodes/nodetest/needs"
)

// wasRevoked reports whether a node, which must have exited, did so because its key is revoked.
func (p *process) wasRevoked() bool {
	return p.cmd.ProcessState.ExitCode() == 78 && strings.Contains(p.output(), "the key was revoked")
}

// checkExitsAsRevoked starts the node of a replaced machine for the first time. It becomes ready if its peers are slow
// to reply, as on a busy machine. Even then it must accept no write from client, and must exit.
func (m machine) checkExitsAsRevoked(t *testing.T, client machine) {
	t.Helper()
	p := m.start(t, "dht node")
	if p.await(readyPattern+"|the key was revoked") == readyPattern {
		m.checkRefusesWrite(t, client)
	}
	if !p.wait(false).wasRevoked() {
		t.Fatalf("the node of a replaced machine: %v\n%s", p.cmd.ProcessState, p.output())
	}
}

// checkRefusesWrite sends a write from client to the node of m, and returns the command, which must fail.
func (m machine) checkRefusesWrite(t *testing.T, client machine) *process {
	t.Helper()
	return client.start(t, "dht -c .config/dht/cluster.toml put k v --tcp "+m.Addr().String()+":7401").wait(false)
}

// checkRefusesToStart starts a node that has recorded its revocation. It needs no peer to exit before it is ready.
func (m machine) checkRefusesToStart(t *testing.T) {
	t.Helper()
	p := m.start(t, "dht node").wait(false)
	if !p.wasRevoked() || regexp.MustCompile(readyPattern).MatchString(p.output()) {
		t.Fatalf("the node of a replaced machine: %v\n%s", p.cmd.ProcessState, p.output())
	}
}

func isReplaceable(h *household, d *device) bool { return isMember(h, d) && lacksCA(h, d) && !d.leaf }

// bootReplaced gives the place of d to the spare machine, and then boots the old one, which becomes the spare.
func (h *household) bootReplaced(d *device) {
	d.powerOff()
	h.spare.env = d.env
	d.machine, h.spare = h.spare, d.machine
	h.must(d, "find . -mindepth 1 -delete")
	h.invite(d, "dht invite "+d.name)
	h.backUp(d)
	h.spare.checkExitsAsRevoked(h.t, h.laptop.machine)
	h.spare.checkRefusesToStart(h.t)
}

// A replaced machine that cannot reach its peers keeps running, but gets no writes. It exits once it reaches one.
func TestReplaced_BootsOutOfReach(t *testing.T) {
	needs.Time(t)
	t.Parallel()
	_, machines := addMachines(t, "linux", "old", "new", "laptop")
	linux, old, laptop := machines["linux"], machines["old"], machines["laptop"]
	linux.bootstrap(t)
	node, _ := linux.admit(t, old, "pi")
	linux.admit(t, laptop, "--user alice --role writer")
	node.stop()
	node, invite := linux.admit(t, machines["new"], "pi")
	invite.await("Revoked the key of pi.\nIts earlier password for the login machine-pi is no longer valid")
	laptop.awaitNodesUp(t, 2)

	linux.Set(hosts.Link{Side: 1})
	old.Set(hosts.Link{Side: 2})
	stale := old.start(t, "dht node")
	stale.await(readyPattern)
	for i := range 10 {
		laptop.start(t, fmt.Sprintf("dht put k%d v", i)).wait(true)
		linux.start(t, fmt.Sprintf("dht get k%d", i)).wait(true)
	}
	old.checkRefusesWrite(t, laptop).await("revoked")

	old.Set(hosts.Link{})
	if !stale.wait(false).wasRevoked() {
		t.Fatalf("after reaching a peer: %v", stale.cmd.ProcessState)
	}
	old.Set(hosts.Link{Loss: 1})
	old.checkRefusesToStart(t)
	old.Set(hosts.Link{})
	node.stop()
	linux.admit(t, old, "pi")
}

func TestRecover_ByMistakeBringsNoUsers(t *testing.T) {
	needs.Time(t)
	t.Parallel()
	_, machines := addMachines(t, "linux", "pi")
	linux, pi := machines["linux"], machines["pi"]
	linux.bootstrap(t)
	node, _ := linux.admit(t, pi, "pi --copies 2")
	linux.start(t, "dht put greeting hello").wait(true)
	users := linux.start(t, "dht users list").wait(true).output()

	pi.Set(hosts.Link{Loss: 1})
	if advice := pi.start(t, "dht doctor").wait(false).output(); strings.Contains(advice, "dht recover") {
		t.Errorf("an offline machine is advised to replace the CA:\n%s", advice)
	}
	pi.start(t, "dht recover --yes").wait(true).await("This machine cannot reach")
	pi.start(t, "dht users add stranger").wait(true)
	pi.Set(hosts.Link{})
	linux.start(t, "dht doctor").wait(false).await("mistake.*dht invite pi")
	node.stop()

	linux.admit(t, pi, "pi")
	pi.start(t, "dht get greeting").wait(true).await("^hello$")
	for _, m := range machines {
		list := "dht -c home/cluster.toml users list --tcp " + m.Addr().String() + ":7401"
		if got := linux.start(t, list).wait(true).output(); got != users {
			t.Errorf("the users are\n%s\nwant\n%s", got, users)
		}
	}
}

func TestRecover_OnTwoMachines(t *testing.T) {
	needs.Time(t)
	t.Parallel()
	_, machines := addMachines(t, "linux", "pi")
	linux, pi := machines["linux"], machines["pi"]
	linux.bootstrap(t)
	node, _ := linux.admit(t, pi, "pi")
	node.stop()
	linux.start(t, "rm home/tls/ca.key").wait(true)
	token := linux.start(t, "dht recover --yes").wait(true).token()
	pi.start(t, "dht recover --yes").wait(true)
	pi.start(t, "dht recover "+token).wait(false).await("run dht invite pi on")
	linux.admit(t, pi, "pi")
	linux.start(t, "dht users list").wait(true)
}

func TestInvite_RevokesTheLoginOfDhtInit(t *testing.T) {
	needs.Time(t)
	t.Parallel()
	_, machines := addMachines(t, "linux", "old", "new")
	linux := machines["linux"]
	linux.start(t, fmt.Sprintf("dht init home linux=%s pi=%s --copies 1", linux.Addr(), machines["old"].Addr())).wait(true)
	linux.start(t, "dht node linux").await(readyPattern)
	_, invite := linux.admit(t, machines["new"], "pi")
	invite.await("the login host-pi is no longer valid")
}
