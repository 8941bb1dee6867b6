//go:build unix

package chaos_test

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"dht/nodes/nodetest/hosts"
	"dht/nodes/nodetest/needs"
)

// fixedLife is the sequence that runs by default. Each entry is a machine and an event.
var fixedLife = []string{"b reinstall", "a remove a user", "a add a user", "a restore", "d drain", "c lose the disk",
	"d invite again", "c revoke", "b shut down", "a a year off", "d become a leaf", "a new address",
	"b hang the disk", "a cut a link", "c cut all links", "c a replaced machine boots"}

// TestLifeCycle takes a cluster that was made by tokens through the events of a long life, using only the commands.
// After each event the cluster must recover, by itself or by the commands that dht doctor prints. DHT_LIVES=30 adds
// 30 random sequences of ten events.
func TestLifeCycle(t *testing.T) {
	needs.Time(t)
	t.Parallel()
	program := buildClock(t)
	t.Run("fixed", func(t *testing.T) {
		t.Parallel()
		h := newHousehold(t, program)
		for _, entry := range fixedLife {
			name, event, _ := strings.Cut(entry, " ")
			h.apply(event, h.device(name))
		}
	})
	seeds, _ := strconv.Atoi(os.Getenv("DHT_LIVES"))
	for seed := range uint64(seeds) {
		t.Run(fmt.Sprint("seed=", seed), func(t *testing.T) {
			t.Parallel()
			h, r, names := newHousehold(t, program), rand.New(rand.NewPCG(seed, 0)), slices.Sorted(maps.Keys(lifeEvents))
			for h.events < 10 {
				event, d := names[r.IntN(len(names))], h.nodes[r.IntN(len(h.nodes))]
				if lifeEvents[event].possible(h, d) {
					h.apply(event, d)
				}
			}
		})
	}
}

// apply lets an event happen, waits for the cluster to recover, and checks it.
func (h *household) apply(event string, d *device) {
	h.events++
	h.logf("== %s: %s", d.name, event)
	e := lifeEvents[event]
	e.happen(h, d)
	h.recover(e.needsPerson)
	h.checkKeys()
	h.checkUsers()
	h.checkWebsite()
	h.writeKeys()
}

// lifeEvent is something that happens to one machine, or to all.
type lifeEvent struct {
	possible    func(*household, *device) bool
	happen      func(*household, *device)
	needsPerson bool // the cluster cannot recover by itself, so the test does not wait for that
}

func always(*household, *device) bool       { return true }
func isMember(_ *household, d *device) bool { return !d.drained }
func lacksCA(h *household, d *device) bool  { return d != h.ca }

// isSpare reports whether three listening members remain without d.
func isSpare(h *household, d *device) bool {
	return !d.drained && d != h.ca && len(h.listening(d)) >= 3
}

var lifeEvents = map[string]lifeEvent{
	"reboot":     {possible: isMember, happen: func(h *household, d *device) { h.whileOff(h.checkKeys, d) }},
	"reboot all": {possible: always, happen: func(h *household, _ *device) { h.whileOff(func() {}, h.members()...) }},
	"shut down":  {possible: isMember, needsPerson: true, happen: func(_ *household, d *device) { d.node.stop() }},

	"new address": {possible: isMember, happen: func(h *household, d *device) { h.move(d) }},
	"new address while off": {possible: isMember, happen: func(h *household, d *device) {
		h.whileOff(func() { h.move(d) }, d)
	}},
	"new router": {possible: always, needsPerson: true, happen: func(h *household, _ *device) {
		h.move(append(h.members(), h.laptop)...)
	}},

	"hang the disk": {possible: isListening, happen: (*household).hangDisk},
	"cut a link":    {possible: isListening, happen: (*household).cutLink},
	"cut all links": {possible: isListening, happen: (*household).isolate},

	"lose the disk": {possible: isMember, happen: func(h *household, d *device) {
		h.whileOff(func() { h.must(d, "rm -r dht") }, d)
	}},
	"reinstall": {possible: isMember, needsPerson: true, happen: func(h *household, d *device) {
		d.powerOff()
		h.must(d, "find . -mindepth 1 -delete")
		d.blank, d.lostKey = true, true
		h.checkKeys()
	}},
	"back up": {possible: isMember, happen: (*household).backUp},
	"restore": {possible: isMember, happen: func(h *household, d *device) {
		h.whileOff(func() { h.must(d, `find . -mindepth 1 -delete && cp -a "$HOME.backup/." .`) }, d)
	}},

	"drain": {possible: isSpare, happen: func(h *household, d *device) {
		h.must(h.ca, "dht drain --yes "+d.name)
		d.node.stop()
		d.drained, d.leaf = true, false
		d.Set(hosts.Link{})
	}},
	"invite again": {possible: lacksCA, happen: func(h *household, d *device) { h.invite(d, "dht invite "+d.name) }},
	"become a leaf": {possible: isSpare, happen: func(h *household, d *device) {
		d.leaf = true
		d.Set(hosts.Link{DialsOnly: true})
		h.invite(d, "dht invite --leaf "+d.name)
	}},
	"a replaced machine boots": {possible: isReplaceable, happen: (*household).bootReplaced},
	"revoke": {needsPerson: true,
		possible: func(h *household, d *device) bool { return isMember(h, d) && lacksCA(h, d) },
		happen: func(h *household, d *device) {
			h.must(h.ca, "dht revoke "+d.name)
			d.lostKey = true
		}},

	"add a user": {possible: always, happen: func(h *household, _ *device) { h.addUser() }},
	"remove a user": {
		possible: func(h *household, _ *device) bool { return h.removedUsers < len(h.passwords) },
		happen: func(h *household, _ *device) {
			h.must(h.ca, fmt.Sprint("dht users remove user", h.removedUsers))
			h.removedUsers++
		}},

	"a year":     {possible: always, happen: func(h *household, _ *device) { h.addYear() }},
	"a year off": {possible: always, happen: func(h *household, _ *device) { h.whileOff(h.addYear, h.members()...) }},
}

func (h *household) whileOff(f func(), devices ...*device) {
	for _, d := range devices {
		d.powerOff()
	}
	f()
	for _, d := range devices {
		d.node = d.start(h.t, "dht node")
	}
}

func (h *household) move(devices ...*device) {
	for _, d := range devices {
		if err := d.Move(); err != nil {
			h.t.Fatal(err)
		}
	}
	h.moved = true
}

// backUp takes a snapshot of a machine's whole disk.
func (h *household) backUp(d *device) {
	_ = d.node.cmd.Process.Signal(syscall.SIGSTOP)
	defer func() { _ = d.node.cmd.Process.Signal(syscall.SIGCONT) }()
	h.must(d, `rm -rf "$HOME.backup" && cp -a . "$HOME.backup"`)
}

func (h *household) addUser() {
	password := h.must(h.ca, fmt.Sprint("dht -q users add user", len(h.passwords)))
	h.passwords = append(h.passwords, strings.TrimSpace(password))
}

func (h *household) addYear() {
	h.age += 366 * 24 * time.Hour
	setClock(h.t, h.clock, h.age)
}
