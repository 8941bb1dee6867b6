//go:build unix

package accidents_test

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"

	"dht/client"
	"dht/client/cli/host"
	"dht/client/monitor"
	"dht/nodes/nodetest/needs"
)

// damageJournal changes a byte of the journal of a node that has stopped cleanly, or removes one of its files. After a
// crash, the node could not tell such damage from a write that was never acknowledged.
func (h *household) damageJournal(m *machine, e event) {
	files, err := filepath.Glob(filepath.Join(m.dataDir(), "*.jsonl"))
	check(h.t, err)
	files = slices.DeleteFunc(files, func(file string) bool {
		info, err := os.Stat(file)
		check(h.t, err)
		return info.Size() == 0
	})
	if len(files) == 0 {
		return
	}

	file := files[len(files)*e.percent/100]
	m.isDamaged = true
	m.setAsideAtDamage = len(host.SetAsideDirs(m.dataDir()))
	if e.kind == removeFile {
		check(h.t, os.Remove(file))
		return
	}

	content, err := os.ReadFile(file)
	check(h.t, err)
	content[len(content)*e.percent/100]++
	check(h.t, os.WriteFile(file, content, 0o600))
}

// repairDamage follows the advice for each damaged node. All machines must be on.
func (h *household) repairDamage() {
	for _, m := range h.members() {
		if !m.isDamaged {
			continue
		}

		switch advice := h.awaitAdviceOnDamage(m); {
		case m.hasSetDamageAside():
			m.isDamaged = false
		case strings.Contains(advice, "rename"):
			h.refill(m)
		case strings.Contains(advice, "dht fsck --repair"):
			h.fsck(m)
		default:
			h.t.Fatalf("the owner cannot follow the advice on the damage of %s: %s", m.name, advice)
		}
	}
}

// hasSetDamageAside reports whether the node has replaced its damaged directory by itself. It does so if the damage has
// removed its newest records, and another node remembers them.
func (m *machine) hasSetDamageAside() bool {
	return len(host.SetAsideDirs(m.dataDir())) > m.setAsideAtDamage
}

// awaitAdviceOnDamage returns what dht doctor advises on the damage of m, once all nodes answer. It returns "" if the
// node has set the damage aside.
func (h *household) awaitAdviceOnDamage(m *machine) string {
	h.t.Helper()
	var advice string
	needs.Eventually(h.t, func() error {
		if m.hasSetDamageAside() {
			return nil
		}
		return h.visit(m, func(ctx context.Context, c *client.Client) (err error) {
			advice, err = adviceOnDamage(ctx, c, m.name)
			return err
		})
	})
	return advice
}

func adviceOnDamage(ctx context.Context, c *client.Client, name string) (string, error) {
	nodes, err := c.Status(ctx)
	if err != nil {
		return "", err
	}
	for _, n := range nodes {
		if !n.Up {
			return "", fmt.Errorf("%s does not answer", n.Name)
		}
	}

	findings := monitor.Findings(monitor.Poll{}.Next(nodes).Reports, nil)
	for _, f := range findings {
		if strings.HasPrefix(f.Problem, name+" has damaged data") {
			return f.Advice, nil
		}
	}
	return "", fmt.Errorf("the damage of %s is not among the findings: %v", name, findings)
}

// refill follows the advice for damage while the other nodes have intact copies. The oracle does not learn of it,
// because it must lose no write.
func (h *household) refill(m *machine) {
	h.t.Logf("%s starts with its data directory renamed", m.name)
	m.stopNode(syscall.SIGTERM)
	check(h.t, os.Rename(m.dataDir(), fmt.Sprint(m.dataDir(), ".damaged-", h.step)))
	m.isDamaged = false

	h.launch(m, m.dataFlag(false))
	needs.Eventually(h.t, func() error {
		info, err := h.info(m)
		if err != nil {
			return err
		}
		return notServing(info)
	})
}

// fsck follows the advice for any other damage. The writes that end each recovery stand for the dump that the owner
// then loads.
func (h *household) fsck(m *machine) {
	h.t.Logf("dht fsck --repair on %s", m.name)
	m.stopNode(syscall.SIGTERM)
	m.dht("fsck", m.dataDir(), "--repair").succeed()
	m.isDamaged = false

	h.oracle.noteRepair(m, h.members())
	h.launch(m, m.dataFlag(false))
}
