//go:build unix

package accidents_test

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"

	"dht/client"
	"dht/configs"
	"dht/configs/certs"
	"dht/events"
	"dht/nodes/nodetest/needs"
	"dht/nodes/placement"
)

// household lets events happen to a cluster, and acts as its owner.
type household struct {
	t        *testing.T
	machines [machines]*machine // nil until it joins, and after its drain
	drained  []*machine
	laptop   string // the home directory from which the owner runs dht status and dht drain
	usesBus  bool   // those commands connect to a node's bus, and not to its TCP port
	admin    client.Options
	oracle   *oracle
	step     int // the number of the current event, from 1

	newKeys      int // how many were written to test verdicts
	verdictsKept int // how often all keys were available as promised
	marginsKept  int // how often they stayed so without a node

	lastRefusal string // of dht confirm-loss, so that it is logged once

	// mapIsLost reports that the cluster has returned to an earlier map; see [mapSetBack]. The remaining events were
	// drawn for another cluster then.
	mapIsLost bool
}

func (h *household) members() []*machine {
	return slices.DeleteFunc(slices.Clone(h.machines[:]), func(m *machine) bool { return m == nil })
}

func (h *household) reachable() []*machine {
	return slices.DeleteFunc(h.members(), func(m *machine) bool { return !m.isReachable() })
}

// happen executes an event. An event that needs a running node does nothing if that node has refused to start.
func (h *household) happen(e event) {
	m := h.machines[e.machine]
	switch e.kind {
	case create:
		h.create(e)
	case join:
		h.join(e)
	case setCopies:
		h.setCopies(e)
	case put, increment, putIfAbsent, deleteKeys:
		h.write(m, e.kind)
	case stop:
		m.stopNode(syscall.SIGTERM)
	case crash:
		m.stopNode(syscall.SIGKILL)
	case start:
		h.start(m, e.namesData)
		if e.checksStatus {
			h.followAdvice(m)
		}
	case pause, resume:
		m.setPaused(e.kind == pause)
	case removeDisk:
		m.removeDisk(e.noMountPoint)
	case returnDisk:
		h.returnDisk(m)
	case deleteData:
		h.replaceData(m, m.path("nothing"))
	case restoreData:
		h.replaceData(m, m.backups[e.backup].data)
	case restoreHome:
		check(h.t, replaceDir(m.configDir(), m.backups[e.backup].home))
		m.hasRecord = m.backups[e.backup].hasRecord
	case backUp:
		h.whileStopped(m, m.backUp)
	case changeByte, removeFile:
		h.damageJournal(m, e)
	case drain:
		h.drain(e)
	case testMargin:
		h.testMargin(m)
	case followAdvice:
		h.followAdvice(m)
	case recoverAll:
		h.recoverAll()
	}
}

// create creates the cluster, and writes every key once.
func (h *household) create(e event) {
	m := newMachine(h.t, first, e.hasDisk)
	h.machines[first] = m
	m.dht("init", "home", m.name+"=127.0.0.1").succeed()
	m.backUp()
	h.laptop = h.t.TempDir()
	check(h.t, replaceDir(filepath.Join(h.laptop, "home"), m.configDir()))

	files, err := certs.Open(filepath.Join(m.configDir(), "tls"), "")
	check(h.t, err)
	h.admin = client.Options{Cluster: "home", TLS: files.Client()}
	h.admin.User, h.admin.Password, err = configs.LoadLogin(filepath.Join(m.configDir(), "login"))
	check(h.t, err)

	m.startNode(m.dataFlag(true))
	m.hasRecord = true
	h.awaitServing()
	h.writeAll(m)
}

func (h *household) join(e event) {
	m := newMachine(h.t, e.machine, false)
	h.machines[e.machine] = m
	if e.copies > 0 {
		h.invite(m, "--copies", fmt.Sprint(e.copies))
	} else {
		h.invite(m)
	}
	h.awaitServing()

	if e.hasDisk { // dht join has no --data
		m.stopNode(syscall.SIGTERM)
		m.hasDisk = true
		check(h.t, os.Rename(m.defaultDataDir(), m.dataDir()))
		h.start(m, true)
		h.awaitServing()
	}
}

var tokenPattern = regexp.MustCompile(`dht1[a-z2-7]+\n`)

// invite runs dht invite on the first machine, and dht join on m.
func (h *household) invite(m *machine, flags ...string) {
	args := append([]string{"invite", m.name, "--yes"}, flags...)
	if m.index == leaf {
		args = append(args, "--leaf")
	}

	// The inviter chooses the ports, so it gets those of the new machine.
	invite := startProcess(h.t, h.machines[first].path("user"), m.port, args...)
	token := ""
	needs.Until(h.t, "dht invite prints a token", func() bool {
		token = tokenPattern.FindString(invite.output())
		return token != "" || invite.hasExited()
	})
	if token == "" {
		h.t.Fatalf("dht invite prints no token:\n%s", invite.output())
	}

	m.runs = append(m.runs, m.dht("join", strings.TrimSpace(token)))
	m.hasRecord = true
	needs.Until(h.t, "dht invite ends", func() bool {
		h.followAdvice(m) // a machine that returns without its data may hold the change up
		return invite.hasExited() || !m.isRunning()
	})
	if !m.isRunning() {
		h.t.Fatalf("dht join has exited:\n%s", m.node().output())
	}
	invite.succeed()
	needs.Until(h.t, "dht join saves the cluster file", func() bool {
		return exists(filepath.Join(m.configDir(), "cluster.toml"))
	})
}

var copiesPattern = regexp.MustCompile(`(?m)^copies *= *\d+`)

func (h *household) setCopies(e event) {
	m := h.machines[first]
	file := filepath.Join(m.configDir(), "new.toml")
	live := m.dht("rules", "--live", "--quiet").succeed()
	if e.editsFile {
		file = filepath.Join(m.configDir(), "cluster.toml")
	}

	edited := copiesPattern.ReplaceAllString(live, fmt.Sprint("copies = ", e.copies))
	check(h.t, os.WriteFile(file, []byte(edited), 0o600))
	m.dht("apply", file, "--yes").succeed()
	h.awaitServing()
	if got := h.oracle.copies(); got != e.copies {
		h.t.Fatalf("the cluster has %d copies, want %d", got, e.copies)
	}
}

// start starts a node, and waits until it answers or has refused to start.
func (h *household) start(m *machine, namesData bool) { h.startWith(m, m.dataFlag(namesData)) }

func (h *household) startWith(m *machine, flags []string) {
	h.oracle.noteStart(m, h.members(), h.rememberedOf(m))
	info := h.launch(m, flags)
	isIntact := !m.lacksData() && !m.isDamaged
	if isIntact && info.UnreadySubcode == events.SubcodeDataMissing {
		h.t.Fatalf("%s reports that its data is missing, although %s is intact", m.name, m.dataDir())
	}
}

// launch is like startWith, but the oracle does not learn of the start. It returns the node's first info.
func (h *household) launch(m *machine, flags []string) (info events.Info) {
	m.startNode(flags)
	needs.Until(h.t, m.name+" answers or exits", func() bool {
		var err error
		info, err = h.info(m)
		return err == nil || !m.isRunning()
	})
	m.hasRecord = m.hasRecord || m.isRunning()
	return info
}

// rememberedOf returns the newest version that a reachable node remembers of m.
func (h *household) rememberedOf(m *machine) (newest events.Version) {
	if !m.lacksData() {
		return newest // the oracle has no use for it
	}
	for _, other := range h.reachable() {
		if info, _ := h.info(other); info.Remembers[m.name].Compare(newest) > 0 {
			newest = info.Remembers[m.name]
		}
	}
	return newest
}

// whileStopped calls f while the node of m is stopped, and then starts it again if it was running.
func (h *household) whileStopped(m *machine, f func()) {
	wasRunning := m.isRunning()
	m.setPaused(false)
	m.stopNode(syscall.SIGTERM)
	f()
	if wasRunning {
		h.start(m, false)
	}
}

// replaceData replaces the data directory of a stopped node with a copy of from, or deletes it if from does not exist.
func (h *household) replaceData(m *machine, from string) {
	check(h.t, replaceDir(m.dataDir(), from))
	m.dataIsGone = true
	h.oracle.noteLoss(m, h.members())
}

// returnDisk mounts the disk of m. A node that waits for its data must notice by itself that the data is back. In
// any other case the node is restarted.
func (h *household) returnDisk(m *machine) {
	mount := func() {
		// The disk covers what the node has stored without it.
		if m.read(m.dataDir()).hasRecords {
			m.dataIsGone = true
		}
		m.returnDisk()
		if m.dataIsGone {
			h.oracle.noteLoss(m, h.members())
		}
	}

	// At several copies, a node that reports missing data may begin to refill at any moment.
	info, _ := h.info(m)
	isWaiting := info.UnreadySubcode == events.SubcodeDataMissing && h.oracle.copies() == 1
	if !isWaiting || !exists(m.unmountedDataDir()) {
		h.whileStopped(m, mount)
		return
	}

	h.oracle.noteStart(m, h.members(), events.Version{})
	mount()
	needs.Until(h.t, m.name+" opens the directory that has returned", func() bool {
		now, err := h.info(m)
		return !m.isRunning() || err == nil && now.ID != info.ID
	})
}

// followAdvice confirms the loss of the data of m, if its node advises that and the data really is gone.
func (h *household) followAdvice(m *machine) {
	if !m.dataIsGone || m.diskAway {
		return
	}
	info, _ := h.info(m)
	if info.UnreadySubcode != events.SubcodeDataMissing && !strings.Contains(info.Warning, "confirm-loss") {
		return
	}

	h.oracle.noteConfirmation(m, h.members())
	err := h.visit(m, func(ctx context.Context, c *client.Client) error { return c.ConfirmLoss(ctx, m.name) })

	// If the command fails, the advice stays, and is followed again.
	if err == nil {
		h.t.Logf("dht confirm-loss %s", m.name)
	} else if err.Error() != h.lastRefusal {
		h.lastRefusal = err.Error()
		h.t.Logf("dht confirm-loss %s fails: %v", m.name, err)
	}
}

// recoverAll turns all machines on, and follows the advice until every node serves every key.
func (h *household) recoverAll() {
	for _, m := range h.members() {
		m.setPaused(false)
	}
	for _, m := range h.members() {
		if m.diskAway {
			h.returnDisk(m)
		}
		if !m.isRunning() {
			h.start(m, false)
		}
		h.readAll()
	}

	h.repairDamage()
	h.awaitServing()
	for _, m := range h.members() {
		m.dataIsGone = false
	}
	h.oracle.noteRecovery()
	h.writeAll(h.machines[first])
}

// awaitServing follows the advice until all nodes use one map, and serve every key.
func (h *household) awaitServing() {
	h.t.Helper()
	needs.Eventually(h.t, func() error {
		if err := h.checkServing(); err != nil {
			return fmt.Errorf("following the advice does not end with every node serving: %w", err)
		}
		return nil
	})
}

// checkServing follows the advice once, and returns why some node does not serve every key, or nil.
func (h *household) checkServing() error {
	h.t.Helper()
	var infos []events.Info
	for _, m := range h.members() {
		h.restartIfAdvised(m)
		h.followAdvice(m)
		info, err := h.info(m)
		if err != nil {
			return fmt.Errorf("%s: %w", m.name, err)
		}
		infos = append(infos, info)
	}

	var problems []error
	for _, info := range infos {
		if info.Map != infos[0].Map {
			return fmt.Errorf("%s uses map %s, and %s uses %s", infos[0].Node, infos[0].Map, info.Node, info.Map)
		}
		problems = append(problems, notServing(info))
	}

	current, err := placement.Parse(infos[0].Cluster)
	check(h.t, err)
	if h.oracle.noteMap(current, h.members()) {
		h.t.Logf("the cluster has returned to map %s", current.ID())
		h.mapIsLost = true
	}

	for _, m := range h.members() {
		if h.mapIsLost && current.Index(m.name) < 0 { // its log and dht doctor advise this
			h.t.Logf("dht invite %s", m.name)
			m.stopNode(syscall.SIGTERM)
			h.invite(m)
			return fmt.Errorf("%s was not in the map", m.name)
		}
	}

	if err := errors.Join(problems...); err != nil {
		return err
	}
	return h.readAll()
}

// restartIfAdvised starts a node that has asked its owner to choose a data directory. The owner prefers the disk, if
// the node offers it. Any other exit fails the test.
func (h *household) restartIfAdvised(m *machine) {
	if m.isRunning() {
		return
	}

	hasChosen := slices.Contains(m.node().cmd.Args, "--data")
	for _, dir := range []string{m.dataDir(), m.defaultDataDir()} {
		if !hasChosen && strings.Contains(m.node().output(), "--data "+dir) {
			h.startWith(m, []string{"--data", dir})
			return
		}
	}
	h.t.Fatalf("the node %s has exited without advice that its owner can follow", m.name)
}

// notServing returns why a node does not serve, or nil.
func notServing(info events.Info) error {
	switch {
	case info.Unavailable || info.Filling:
		return fmt.Errorf("%s is not ready: %s", info.Node, info.Unready)
	case info.Rule == "":
		return fmt.Errorf("%s is not in the map", info.Node)
	case !info.ChangeOver():
		return fmt.Errorf("%s has not completed the change to map %s", info.Node, info.Map)
	}
	return nil
}
