//go:build unix

package accidents_test

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"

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
		if h.awaitReportOfDamage(m).saysAvailable() {
			h.refill(m)
		} else {
			h.fsck(m)
		}
	}
}

// awaitReportOfDamage returns a status that names the damage of m, and for which all nodes have answered. With fewer,
// the verdict would lead to the advice that may lose writes.
func (h *household) awaitReportOfDamage(m *machine) (s status) {
	h.t.Helper()
	needs.Eventually(h.t, func() error {
		s = h.status(m)
		if !strings.Contains(string(s), m.name+" has damaged data.") || strings.Contains(string(s), "no answer from") {
			return fmt.Errorf("dht status does not report the damage of %s among running nodes:\n%s", m.name, s)
		}
		return nil
	})
	return s
}

// refill follows the advice for damage while other copies serve the keys. The oracle does not learn of it, because it
// must lose no write.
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

// fsck follows the advice for damage that makes keys unavailable. The writes that end each recovery stand for the dump
// that the owner then loads.
func (h *household) fsck(m *machine) {
	h.t.Logf("dht fsck --repair on %s", m.name)
	m.stopNode(syscall.SIGTERM)
	m.dht("fsck", m.dataDir(), "--repair").succeed()
	m.isDamaged = false

	h.oracle.noteRepair(m, h.members())
	h.launch(m, m.dataFlag(false))
}
