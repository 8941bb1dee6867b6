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

// rules are those of the nodes, by one cluster map after the other. Who has none has no place.
var rules = [][]string{
	{"md5 % 2 == 0", "sha1 % 3 == 0", "otherwise"},
	{"md5 % 2 == 0", "sha1 % 3 == 0", "otherwise", "otherwise"},
	{"md5 % 2 == 0", "sha1 % 3 == 0", "otherwise", "otherwise", "md5 % 2 == 1"},
	{"otherwise", "md5 % 2 == 1", "sha1 % 3 == 1", "otherwise weight 3", "sha256 % 4 in 1..2"},
	{"", "otherwise", "", "sha1 % 3 == 2", "md5 % 2 == 0"},
}

// TestChanges changes the cluster map while clients use the nodes: 3, 4, 5 and 3 nodes, and
// every rule. Clients see one copy of each key, and in the end each is on exactly its owners.
func TestChanges(t *testing.T) {
	t.Parallel()
	lasting := length(t)
	t.Run("copies = 1", func(t *testing.T) {
		t.Parallel()
		c := newCluster(t, 1, rules...)
		l := newLoad(t)
		l.resting = restingKeys(t, 3000)
		l.run(c.doors(), c.awaitRecovery, func() []fault { return c.change(l.begun, lasting, 4, 0, 1, 2, 3) })
	})
	t.Run("copies = 3, with faults", func(t *testing.T) {
		t.Parallel()
		c := newCluster(t, 3, rules...)
		l := newLoad(t)
		l.resting = 300
		l.run(c.doors(), c.awaitRecovery, func() (all []fault) {
			var wait sync.WaitGroup
			defer wait.Wait()
			// Who is down when it leaves is given up, and would come back with an empty folder only: until the
			// time is over nobody leaves.
			wait.Go(func() { all = c.change(l.begun, lasting, 2, 3) })
			faults := c.disturb(l.begun, lasting)
			wait.Wait()
			return append(all, faults...)
		})
	})
}

// restingKeys is how many there are, if DHT_KEYS says nothing else.
func restingKeys(t *testing.T, usual int) int {
	text := os.Getenv("DHT_KEYS")
	if text == "" {
		return usual
	}
	n, err := strconv.Atoi(text)
	if err != nil {
		t.Fatal(err)
	}
	return n
}

// change applies one cluster map after the other, each at least once, and those of again until the time is over.
func (c *cluster) change(begun time.Time, lasting time.Duration, again ...int) (changes []fault) {
	apply := func(i int) {
		now := fault{what: fmt.Sprint("map ", len(changes)+2, " is applied"), from: time.Since(begun)}
		var said string
		var err error
		if !eventually(c.t, startsWithin, func(context.Context) bool {
			_, said, err = c.dht("apply", "--yes", c.file(0, 1+i))
			return err == nil
		}) {
			c.t.Errorf("%s: %v: %s", now.what, err, said)
		}
		now.to = time.Since(begun)
		changes = append(changes, now)
	}
	last := len(rules) - 1
	for i := 1; i < last; i++ {
		apply(i)
	}
	for i := 0; time.Since(begun) < lasting; i++ {
		apply(again[i%len(again)])
	}
	apply(last)
	return changes
}
