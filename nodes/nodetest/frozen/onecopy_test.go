//go:build unix

package frozen_test

import (
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"

	"dht/events"
	"dht/events/intent"
)

// oneCopyDir is the directory of an archive that has the cluster with one copy.
const oneCopyDir = "one-copy"

// TestFormat_IntentsAtOneCopy starts this version on two nodes that were killed amid transactions across both. It must
// roll back those that were pending, and complete those that had committed.
func TestFormat_IntentsAtOneCopy(t *testing.T) {
	if testing.Short() {
		t.Skip("starts a cluster for each release")
	}
	archives, _ := filepath.Glob("testdata/*.tar.gz")
	archives = slices.DeleteFunc(archives, func(archive string) bool { return !hasCluster(t, archive, oneCopyDir) })
	if len(archives) == 0 {
		t.Fatal("no archive in testdata has a cluster with one copy")
	}

	for _, archive := range archives {
		t.Run(commitOf(archive), func(t *testing.T) {
			t.Parallel()
			c := thaw(t, archive, oneCopyDir)
			c.checkStoredIntents()
			c.startNodes()

			c.checkOutcomes()
			c.checkTransactions()
			for machine := range c.nodes {
				c.checkKeys("the dump on "+machine, c.retry(machine, "dump"), c.want("dump.jsonl"))
			}

			c.stopNodes()
			c.checkDataDirs()
		})
	}
}

// checkStoredIntents checks that the journals have the intents that want/locked lists, and that both states occur.
// Without them the test would prove nothing.
func (c *cluster) checkStoredIntents() {
	onLinux, onMac := c.storedIntents("linux"), c.storedIntents("mac")
	seen := map[intent.State]bool{}
	for _, row := range c.wantRows("locked") {
		state, key := intent.State(row[0]), row[2]
		secondary, isLocked := onMac[key]
		if !isLocked {
			c.t.Fatalf("the journal of mac has no intent for %s", key)
		}
		if _, hasCopy := onLinux[key]; hasCopy {
			c.t.Fatalf("linux has an intent for %s too, want only one copy", key)
		}

		primary := onLinux[string(secondary.Primary)]
		if primary.Transaction != secondary.Transaction || primary.State != state {
			c.t.Fatalf("the primary of %s on linux is %+v, want a %s intent of the same transaction", key, primary, state)
		}
		seen[state] = true
	}

	if !seen[intent.Pending] || !seen[intent.Committed] {
		c.t.Fatalf("the archive has transactions in the states %v, want a pending and a committed one", seen)
	}
}

// storedIntents returns the intents that lock keys in a node's journal.
func (c *cluster) storedIntents(node string) map[string]intent.Intent {
	type record struct {
		Key, Value string
		Expires    int64
	}
	files, _ := filepath.Glob(filepath.Join(c.dataDir(node), "*.jsonl"))

	intents := map[string]intent.Intent{}
	for _, file := range files {
		text, err := os.ReadFile(file)
		check(c.t, err)

		lines := strings.TrimRight(string(text), "\r\n") // a journal is padded ahead of its writes
		for _, r := range parse[record](c.t, lines) {
			delete(intents, r.Key)
			if in, ok := intent.Parse([]byte(r.Value)); ok && r.Expires == events.IntentExpires {
				intents[r.Key] = in
			}
		}
	}
	return intents
}

// checkOutcomes checks that the keys that were locked have their old values if the transaction was pending, and their
// new ones if it had committed.
func (c *cluster) checkOutcomes() {
	counts := c.counters()
	for _, row := range c.wantRows("locked") {
		state, keys := row[0], row[1:3]
		want, err := strconv.Atoi(row[3])
		check(c.t, err)

		for _, key := range keys {
			if counts[key] != want {
				c.t.Errorf("%s is %d after a %s transaction, want %d", key, counts[key], state, want)
			}
		}
	}
}
