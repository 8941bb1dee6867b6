//go:build unix

package frozen_test

import (
	"cmp"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"

	"dht/nodes/nodetest/needs"
)

const (
	// adminMachine has the CA key and the admin's login.
	adminMachine = "linux"
	// counterMark is part of each key of the interrupted transactions, which the frozen dump lacks.
	counterMark = "txn/"
	// exitRefused is the exit status of a request that the login may not make.
	exitRefused = 4
)

// TestFormat_WholeClusters starts this version on everything that each release has left on its machines.
func TestFormat_WholeClusters(t *testing.T) {
	if testing.Short() {
		t.Skip("starts a cluster for each release")
	}
	archives, _ := filepath.Glob("testdata/*.tar.gz")
	if len(archives) == 0 {
		t.Fatal("testdata has no archives")
	}

	for _, archive := range archives {
		t.Run(commitOf(archive), func(t *testing.T) {
			t.Parallel()
			c := thaw(t, archive, ".")
			wasMoving := c.isMoving(adminMachine)
			c.startNodes()

			c.checkTransactions()
			for machine := range c.nodes {
				c.checkKeys("the dump on "+machine, c.retry(machine, "dump"), c.want("dump.jsonl"))
			}
			if wasMoving {
				c.checkMoveCompletes()
			}
			c.checkHistory()
			c.checkUsers()
			c.checkUndo()
			c.checkDumpLoads()

			c.stopNodes()
			c.checkDataDirs()
		})
	}
}

// checkDataDirs checks that dht fsck finds no damage. The nodes must have stopped.
func (c *cluster) checkDataDirs() {
	for name := range c.nodes {
		_, err := c.run(name, nil, "fsck", c.dataDir(name))
		check(c.t, err)
	}
}

// counters returns the values of the keys that the interrupted transactions increment.
func (c *cluster) counters() map[string]int {
	counts := map[string]int{}
	for _, e := range parse[entry](c.t, c.retry(adminMachine, "dump")) {
		if e.isCounter() {
			count, err := strconv.Atoi(e.Value)
			check(c.t, err)
			counts[e.Key] = count
		}
	}
	return counts
}

// checkTransactions checks that the interrupted transactions are whole, and that none that had committed is lost.
func (c *cluster) checkTransactions() {
	counts := c.counters()
	for _, row := range c.wantRows("transactions") {
		first, second := row[0], row[1]
		committed, err := strconv.Atoi(row[2])
		check(c.t, err)

		// Each client had at most one further transaction under way.
		got := counts[first]
		if got != counts[second] || got < committed || got > committed+1 {
			c.t.Errorf("%s is %d and %s is %d; want both %d, or both one more",
				first, got, second, counts[second], committed)
		}
	}
}

// entry is a line of a dump. It omits the node, which may change, and the version, which a load changes.
type entry struct {
	Key, Key64     string
	Value, Value64 string
	Expires        int64
}

func (e entry) isCounter() bool { return strings.Contains(e.Key, counterMark) }

// checkKeys checks that two dumps have the same keys, values and expiry times. So a deleted or expired key that has
// returned is an error too.
func (c *cluster) checkKeys(what, gotDump, wantDump string) {
	c.t.Helper()
	got := slices.DeleteFunc(parse[entry](c.t, gotDump), entry.isCounter)
	want := parse[entry](c.t, wantDump)
	if len(want) == 0 {
		c.t.Fatalf("the archive has no keys to compare with %s", what)
	}

	for _, e := range want {
		if !slices.Contains(got, e) {
			c.t.Errorf("%s lacks %+v", what, e)
		}
	}
	for _, e := range got {
		if !slices.Contains(want, e) {
			c.t.Errorf("%s has the unexpected %+v", what, e)
		}
	}
}

// isMoving reports whether a node's data directory still uses an earlier cluster map beside the current one.
func (c *cluster) isMoving(node string) bool {
	text, err := os.ReadFile(filepath.Join(c.dataDir(node), "node.json"))
	check(c.t, err)

	var owner struct{ Maps []json.RawMessage }
	check(c.t, json.Unmarshal(text, &owner))
	return len(owner.Maps) > 1
}

// checkMoveCompletes checks that the change to three copies ends, and that every node then has every key.
func (c *cluster) checkMoveCompletes() {
	for _, name := range slices.Sorted(maps.Keys(c.nodes)) {
		needs.Until(c.t, name+" completes the move", func() bool { return !c.isMoving(name) })
		c.checkKeys("the node "+name, c.retry(adminMachine, "dump", "--node", name), c.want("dump.jsonl"))
	}
}

// checkHistory checks that a key has the same past values, with the same authors.
func (c *cluster) checkHistory() {
	type revision struct{ Key, Value, Version, Login, Operation string }
	want := parse[revision](c.t, c.want("history.jsonl"))
	if len(want) == 0 {
		return
	}

	got := parse[revision](c.t, c.retry(adminMachine, "history", want[0].Key, "--json"))
	if !slices.Equal(got, want) {
		c.t.Errorf("the history is %+v, want %+v", got, want)
	}
}

// checkUsers checks that the users are the same, and that their passwords let them do the same.
func (c *cluster) checkUsers() {
	type user struct {
		Name, Role string
		Keys       []string
	}
	want := parse[user](c.t, c.want("users.jsonl"))
	if len(want) == 0 {
		return
	}

	got := parse[user](c.t, c.retry(adminMachine, "users", "list", "--json"))
	if fmt.Sprint(got) != fmt.Sprint(want) {
		c.t.Errorf("the users are %v, want %v", got, want)
	}

	for _, row := range c.wantRows("rights") {
		verdict, machine, name, password, args := row[0], row[1], row[2], row[3], row[4:]
		var login []string
		if name != "-" {
			login = []string{"NATS_USER=" + name, "NATS_PASSWORD=" + password}
		}

		if got := c.verdict(machine, login, args); got != verdict {
			c.t.Errorf("dht %v as %s on %s is %s, want %s", args, name, machine, got, verdict)
		}
	}
}

// verdict repeats a command until it is "allowed" or "refused". Any other failure says nothing about rights.
func (c *cluster) verdict(machine string, login, args []string) (verdict string) {
	needs.Eventually(c.t, func() error {
		_, err := c.run(machine, login, args...)
		if exit, ok := errors.AsType[*exec.ExitError](err); ok && exit.ExitCode() == exitRefused {
			verdict = "refused"
			return nil
		}
		verdict = "allowed"
		return err
	})
	return verdict
}

// checkUndo checks that the command that the release printed after a delete brings the keys back.
func (c *cluster) checkUndo() {
	command := strings.Fields(c.want("undo"))
	if len(command) == 0 {
		return
	}

	c.retry(adminMachine, append(command[1:], "--yes")...)
	c.checkKeys("the dump after the undo", c.retry(adminMachine, "dump"), c.want("dump.jsonl")+c.want("undone.jsonl"))
}

// checkDumpLoads empties the cluster, and checks that the release's dump restores it.
func (c *cluster) checkDumpLoads() {
	deleteAll := []string{"delete"}
	for _, e := range parse[entry](c.t, c.retry(adminMachine, "dump")) {
		binaryKey, err := base64.StdEncoding.DecodeString(e.Key64)
		check(c.t, err)
		deleteAll = append(deleteAll, cmp.Or(e.Key, string(binaryKey)))
	}

	c.retry(adminMachine, deleteAll...)
	if left := c.retry(adminMachine, "dump"); left != "" {
		c.t.Fatalf("keys are left after deleting all:\n%s", left)
	}

	c.retry(adminMachine, "load", filepath.Join(c.dir, "want", "dump.jsonl"))
	c.checkKeys("the dump after the load", c.retry(adminMachine, "dump"), c.want("dump.jsonl"))
}

// parse decodes JSON Lines.
func parse[T any](t *testing.T, text string) (values []T) {
	t.Helper()
	for line := range strings.Lines(text) {
		var value T
		check(t, json.Unmarshal([]byte(line), &value))
		values = append(values, value)
	}
	return values
}
