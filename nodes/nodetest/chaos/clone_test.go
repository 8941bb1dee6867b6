//go:build unix

package chaos_test

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"dht/nodes/nodetest/needs"
)

// TestClone_BootsFirst starts an old clone of a machine's disk before the original, at one copy.
func TestClone_BootsFirst(t *testing.T) {
	needs.Time(t)
	t.Parallel()
	for _, writes := range []bool{false, true} {
		t.Run(fmt.Sprint("takes writes: ", writes), func(t *testing.T) { t.Parallel(); testClone(t, writes) })
	}
}

// cloneDisk gives m the files of the original. The machines of a test share a file system, so their paths differ, which
// those of a real clone do not. The record of the last run must therefore name the clone's data directory.
func (m machine) cloneDisk(t *testing.T, original machine) {
	t.Helper()
	m.start(t, "cp -a '"+original.dir+"/.' .").wait(true)
	for path, text := range m.files(t) {
		if !strings.HasPrefix(filepath.Base(path), "machine-") {
			continue
		}
		text = strings.ReplaceAll(text, original.dir, m.dir)
		if err := os.WriteFile(filepath.Join(m.dir, path), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
}

func testClone(t *testing.T, writes bool) {
	_, machines := addMachines(t, "linux", "pi", "clone")
	linux, pi, clone := machines["linux"], machines["pi"], machines["clone"]
	dht := func(args string) *process { return linux.start(t, "dht "+args).wait(true) }
	boot := func(m machine) *process {
		p := m.start(t, "dht node pi")
		p.await(readyPattern)
		linux.awaitReady(t, os.Getenv("PATH"))
		return p
	}
	dht("init home")
	founder := linux.start(t, "dht node")
	founder.await(readyPattern)
	invite := linux.start(t, `dht invite pi --copies 1 --rule 'prefix "pi/"'`)
	original := pi.start(t, "dht join "+invite.token())
	invite.wait(true)
	dht("put pi/lamp old")
	dht("put pi/door open")
	original.stop()
	clone.cloneDisk(t, pi)
	original = boot(pi)
	dht("put pi/lamp new")
	original.stop()
	founder.stop() // it must remember what the original held
	linux.start(t, "dht node").await(readyPattern)

	outdated := clone.start(t, "dht node pi")
	outdated.await("older copy")
	if writes {
		needs.Until(t, "the loss is confirmed", func() bool {
			return strings.Contains(linux.run(t, "dht confirm-loss pi 2>&1 || true", os.Getenv("PATH")), "serves again")
		})
		linux.awaitReady(t, os.Getenv("PATH"))
		dht("put pi/fan off")
		dht("delete pi/door")
		outdated.stop()
		outdated = boot(clone) // its newest record is now the one that linux remembers
		// Age the clone until its NATS server rarely dials the original's address.
		pause(t.Context(), 17*time.Second)
		dht("put pi/fan on")
	}
	boot(pi)
	outdated.wait(false).await("with newer data")
	clone.start(t, "dht node pi").wait(false).await("already")
	linux.awaitReady(t, os.Getenv("PATH"))
	dht("get pi/lamp").await("^new$")
	if writes {
		dht("get pi/fan").await("^on$")
		linux.start(t, "dht get pi/door").wait(false).await("not found")
	}
	if status := dht("status").output(); strings.Contains(status, "older copy") {
		t.Errorf("the original counts as an older copy:\n%s", status)
	}
	if !eventually(t, startTimeout, func(context.Context) bool {
		for path, text := range linux.files(t) {
			if filepath.Base(path) == "settings.json" {
				return strings.Contains(text, pi.Addr().String()+":")
			}
		}
		return false
	}) {
		t.Error("the cluster remembers the address of the clone")
	}
}
