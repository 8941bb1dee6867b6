//go:build unix

package accidents_test

import (
	"context"
	"os"
	"slices"
	"strings"
	"syscall"
	"time"

	"dht/client"
	"dht/events"
	"dht/nodes/nodetest/needs"
)

// drainTimeout is the timeout of the requests of dht drain. It is generous, because the command declares a node lost
// that does not answer in time.
const drainTimeout = 10 * time.Second

// fault is what goes wrong during a drain.
type fault string

const (
	noFault          fault = ""
	othersPause      fault = "the others become unreachable"
	othersCrash      fault = "the others crash"
	leaverPauses     fault = "it becomes unreachable"
	leaverCrashes    fault = "it crashes"
	leaverLosesDisk  fault = "it reboots without its disk"
	everybodyCrashes fault = "all machines crash"
)

// drain removes a machine from a cluster in which all nodes serve, while a fault happens. Once dht drain says that the
// node can be stopped, the owner wipes that machine, and the others lose power. No key may need an excuse for that.
func (h *household) drain(e event) {
	leaver := h.machines[e.machine]
	others := slices.DeleteFunc(h.members(), func(m *machine) bool { return m == leaver })

	// The command goes through a node that the fault spares, if there is one.
	via := others[0]
	if e.fault == othersPause || e.fault == othersCrash {
		via = leaver
	}

	// So few keys move within milliseconds. An absent receiver keeps some on the leaving node until the fault strikes.
	hasBegun := "The cluster is now at epoch"
	if e.receiverIsOff {
		others[1].stopNode(syscall.SIGTERM)
	}
	// dht drain would refuse that, but finishes a change whose receiver has failed just after the start.
	if e.receiverIsOff && h.oracle.copies() < 3 {
		h.beginRemoval(via, leaver)
		hasBegun = leaver.name + " is leaving the cluster already"
	}

	command := h.command(via, "drain", leaver.name, "--yes", "--timeout", drainTimeout.String())
	h.awaitOutput(command, hasBegun)
	h.strike(e.fault, leaver, others)

	// If the receiver returns first, the verdicts that follow depend on the leaving node alone.
	if e.receiverIsOff && others[0].isReachable() {
		h.launch(others[1], others[1].dataFlag(false))
		h.awaitContact(others[0], others[1])
	}
	if e.fault != noFault {
		h.outlastFault(command, via)
	}

	h.awaitOutput(command, "You can now stop "+leaver.name+".")
	h.t.Logf("dht drain says that %s can be stopped, so it is wiped, and the others crash", leaver.name)
	h.wipeAndCutPower(leaver)
	command.succeed()

	for _, m := range others {
		h.start(m, false)
	}
	h.awaitServing()
}

// beginRemoval applies the map without leaver, and skips the checks of dht drain.
func (h *household) beginRemoval(via, leaver *machine) {
	h.t.Helper()
	next := h.oracle.current.Cluster()
	next.Epoch++
	next.Nodes = slices.DeleteFunc(next.Nodes, func(n events.Member) bool { return n.Name == leaver.name })

	o := h.admin
	o.Timeout = drainTimeout
	c, err := client.ConnectTCP(h.t.Context(), via.addr(), o)
	check(h.t, err)
	defer c.Close()
	check(h.t, c.Apply(h.t.Context(), next))
}

// awaitOutput waits until a command has printed text.
func (h *household) awaitOutput(p *process, text string) {
	h.t.Helper()
	needs.Poll(needs.Patience, func() bool { return p.hasExited() || strings.Contains(p.output(), text) })
	if !strings.Contains(p.output(), text) {
		h.t.Fatalf("dht %v does not say %q:\n%s", p.cmd.Args[1:], text, p.output())
	}
}

// awaitContact waits until two nodes reach each other. Before that, status has a reason to promise nothing.
func (h *household) awaitContact(a, b *machine) {
	h.t.Helper()
	reaches := func(from, to *machine) bool {
		info, err := h.info(from)
		return err == nil && !slices.Contains(slices.Concat(info.Down, info.Blocked), to.name)
	}
	needs.Until(h.t, a.name+" and "+b.name+" reach each other", func() bool { return reaches(a, b) && reaches(b, a) })
}

// strike lets a fault happen.
func (h *household) strike(f fault, leaver *machine, others []*machine) {
	switch f {
	case othersPause:
		for _, m := range others {
			m.setPaused(m.isRunning())
		}
	case othersCrash:
		cutPower(others)
	case leaverPauses:
		leaver.setPaused(true)
	case leaverCrashes:
		leaver.stopNode(syscall.SIGKILL)
	case leaverLosesDisk:
		leaver.stopNode(syscall.SIGKILL)
		leaver.removeDisk(false)
		h.launch(leaver, leaver.dataFlag(false))
	case everybodyCrashes:
		cutPower(h.members())
	}
}

// outlastFault acts on a verdict during the fault, and then ends the fault. If the drain ends first, the fault stays,
// so that the promise of dht drain is tested in the state in which it was made.
func (h *household) outlastFault(command *process, via *machine) {
	if !h.endsDespiteFault(command, via) {
		h.observe()
	}
	if command.hasExited() {
		h.t.Log("dht drain ends while the fault lasts")
		return
	}
	h.endFault()
}

// endsDespiteFault reports whether a drain through via ends although the fault lasts. That is right only if the change
// was complete before the fault. It returns false once the progress that the command polls has nodes left, and all that
// are reachable have answered.
func (h *household) endsDespiteFault(command *process, via *machine) bool {
	isUnheard := func(l client.Leaving) bool {
		isReachable := slices.ContainsFunc(h.reachable(), func(m *machine) bool { return m.name == l.Node })
		return isReachable && !l.Up
	}

	needs.Until(h.t, "dht drain ends or waits for a node", func() bool {
		if command.hasExited() || !via.isReachable() {
			return true
		}

		change, err := h.progress(via)
		isWaiting := len(change.Left) > 0 && !slices.ContainsFunc(change.Left, isUnheard)
		return isWaiting || err != nil
	})
	return command.hasExited()
}

// progress returns what a command that is connected to the node of via learns about a change.
func (h *household) progress(via *machine) (change client.Moving, err error) {
	poll := func(ctx context.Context, c *client.Client) error {
		change, err = c.Moving(ctx)
		return err
	}
	if h.usesBus {
		err = h.visitBus(via, poll)
	} else {
		err = h.visit(via, poll)
	}
	return change, err
}

// endFault mounts the disks and turns the machines on. The oracle does not learn of it, and so grants no excuse.
func (h *household) endFault() {
	for _, m := range h.members() {
		m.setPaused(false)
	}
	for _, m := range h.members() {
		if m.diskAway {
			m.stopNode(syscall.SIGTERM)
			m.returnDisk()
		}
		if !m.isRunning() {
			h.launch(m, m.dataFlag(false))
		}

		// A node that has stored records while its disk was away asks its owner to choose a directory.
		if !m.isRunning() && strings.Contains(m.node().output(), "--data "+m.dataDir()) {
			h.t.Logf("%s starts with --data, as advised", m.name)
			h.launch(m, m.dataFlag(true))
		}
	}
}

// wipeAndCutPower crashes all nodes, and destroys the data of the one that has left.
func (h *household) wipeAndCutPower(leaver *machine) {
	cutPower(h.members())
	check(h.t, os.RemoveAll(leaver.dataDir()))
	check(h.t, os.RemoveAll(leaver.unmountedDataDir()))
	h.machines[leaver.index] = nil
	h.drained = append(h.drained, leaver)
}

// cutPower crashes the nodes of several machines at once.
func cutPower(all []*machine) {
	for _, m := range all {
		m.node().signal(syscall.SIGKILL)
	}
	for _, m := range all {
		m.stopNode(syscall.SIGKILL)
	}
}
