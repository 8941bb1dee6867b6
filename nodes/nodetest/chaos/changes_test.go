//go:build unix

package chaos_test

import (
	"context"
	"fmt"
	"os"
	"strconv"
	"sync"
	"testing"
	"time"
)

// rules holds the nodes' rules in each successive cluster map. A node with an empty rule is not a member.
var rules = [][]string{
	{"md5 % 2 == 0", "sha1 % 3 == 0", "otherwise"},
	{"md5 % 2 == 0", "sha1 % 3 == 0", "otherwise", "otherwise"},
	{"md5 % 2 == 0", "sha1 % 3 == 0", "otherwise", "otherwise", "md5 % 2 == 1"},
	{"otherwise", "md5 % 2 == 1", "sha1 % 3 == 1", "otherwise weight 3", "sha256 % 4 in 1..2"},
	{"", "otherwise", "", "sha1 % 3 == 2", "md5 % 2 == 0"},
}

// The cluster map changes under load: to 3, 4, 5 and 3 nodes, with new rules for all. The history is linearizable, and
// in the end each key is on exactly its owners.
func TestChanges(t *testing.T) {
	t.Parallel()
	runTime := testDuration(t)
	t.Run("copies = 1", func(t *testing.T) {
		t.Parallel()
		c := newCluster(t, 1, rules...)
		l := newLoad(t)
		l.coldKeys = coldKeyCount(t, 3000)
		l.run(c.endpoints(), c.awaitRecovery, func() []fault { return c.change(l.begun, runTime, 4, 0, 1, 2, 3) })
	})
	t.Run("copies = 3, with faults", func(t *testing.T) {
		t.Parallel()
		c := newCluster(t, 3, rules...)
		l := newLoad(t)
		l.coldKeys = 300
		l.run(c.endpoints(), c.awaitRecovery, func() (all []fault) {
			var wait sync.WaitGroup
			defer wait.Wait()
			// A node that is removed while it is down is declared lost, and could return only with an empty data
			// directory. So no node is removed while faults are injected.
			wait.Go(func() { all = c.change(l.begun, runTime, 2, 3) })
			faults := c.disturb(l.begun, runTime)
			wait.Wait()
			return append(all, faults...)
		})
	})
}

// coldKeyCount returns DHT_KEYS, or fallback if it is not set.
func coldKeyCount(t *testing.T, fallback int) int {
	text := os.Getenv("DHT_KEYS")
	if text == "" {
		return fallback
	}
	n, err := strconv.Atoi(text)
	if err != nil {
		t.Fatal(err)
	}
	return n
}

// change applies each cluster map in order. Before the last, it repeats those in again until the time is up.
func (c *cluster) change(begun time.Time, runTime time.Duration, again ...int) (changes []fault) {
	apply := func(i int) {
		now := fault{what: fmt.Sprint("map ", len(changes)+2, " is applied"), from: time.Since(begun)}
		var output string
		var err error
		if !eventually(c.t, startTimeout, func(context.Context) bool {
			_, output, err = c.dht("apply", "--yes", c.file(0, 1+i))
			return err == nil
		}) {
			c.t.Errorf("%s: %v: %s", now.what, err, output)
		}
		now.to = time.Since(begun)
		changes = append(changes, now)
	}
	last := len(rules) - 1
	for i := 1; i < last; i++ {
		apply(i)
	}
	for i := 0; time.Since(begun) < runTime; i++ {
		apply(again[i%len(again)])
	}
	apply(last)
	return changes
}
