//go:build unix

package chaos_test

import (
	"os"
	"path/filepath"
	"syscall"
	"testing"
	"time"

	"dht/nodes/nodetest/needs"
)

// Nodes lose their disks in turn, under load. While one is refilled, its records prove nothing, whether a node or the
// Go library compares them with those of other owners. The history is linearizable, and no key is lost.
func TestRefill_UnderLoad(t *testing.T) {
	t.Parallel()
	needs.Time(t)
	c := newCluster(t, 3)
	l := newLoad(t)
	l.coldKeys = 300

	l.run(c.endpoints(), c.awaitRecovery, func() (losses []fault) {
		for i := range 3 {
			losses = append(losses, c.replaceDisk(i, l.begun))
		}
		return losses
	})
}

// replaceDisk kills node i, and starts it with an empty data directory.
func (c *cluster) replaceDisk(i int, begun time.Time) fault {
	loss := fault{what: name(i) + " loses its disk", from: time.Since(begun)}
	c.stop(i, syscall.SIGKILL)
	data := filepath.Join(c.dir, "data-"+name(i))
	if _, err := os.Stat(data); err != nil {
		c.t.Fatal(err)
	}
	if err := os.RemoveAll(data); err != nil {
		c.t.Fatal(err)
	}

	// The next disk may be lost only once this one is full again.
	c.start(i)
	c.awaitReady(i)
	loss.to = time.Since(begun)
	return loss
}
