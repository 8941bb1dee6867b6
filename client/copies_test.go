package client_test

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"dht/client"
	"dht/events"
	"dht/nodes/nodetest/needs"
	"dht/nodes/placement"
)

func TestScatter_Copies(t *testing.T) {
	if testing.Short() {
		t.Skip("slow")
	}
	t.Parallel()
	for copies, each := range map[events.Copies]int{2: 200, 3: 300} {
		c := newCluster(t, example(1, copies))
		cl := c.client()
		c.awaitReady(cl)
		s, err := cl.Scatter(t.Context(), 100, func() {})
		if err != nil || s.Stored != 100 || s.Missing+s.Duplicates+s.Repair != 0 || totalCopies(s) != each {
			t.Errorf("%d copies: %+v, %v; want 100 keys on all their owners", copies, s, err)
		}
		clusterMap, err := cl.Map(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		listed := 0
		for k, err := range cl.Keys(t.Context(), "", nil) {
			if err != nil || clusterMap.Ordinal(clusterMap.Index(k.Node), k.Key) == 0 {
				t.Errorf("%s lists %q, which it does not own: %v", k.Node, k.Key, err)
			}
			listed++
		}
		if listed != each {
			t.Errorf("%d copies: the nodes list %d, want every copy", copies, listed)
		}
		c.stop()
	}
}

func totalCopies(s client.Scattered) (copies int) {
	for _, n := range s.ByNode {
		copies += n
	}
	return copies
}

// A put needs only a majority, so a key that the third owner missed does not count as missing. The next owner
// coordinates in place of the dead one.
func TestScatter_NodeGoesDownHalfWay(t *testing.T) {
	if testing.Short() {
		t.Skip("slow")
	}
	t.Parallel()
	c := newCluster(t, example(1, 3))
	// Scatter may wait one timeout for the dead node. The default is short, and unlike a fixed one it allows for a slow
	// machine.
	cl := c.client(func(o *client.Options) { o.Timeout = 0 })
	c.awaitReady(cl)
	put := 0
	s, err := cl.Scatter(t.Context(), 100, func() {
		if put++; put == 50 {
			c.kill("android")
		}
	})
	if err != nil || s.Stored != 100 || s.Missing != 0 || s.Repair == 0 || totalCopies(s)+s.Repair != 300 {
		t.Errorf("got %+v, %v; want 100 stored, with some copies to repair", s, err)
	}
	for range 2 {
		if found, err := cl.ReadBack(t.Context(), s.Names, func() {}); err != nil || found != 100 {
			t.Errorf("%d keys read back, %v; want 100", found, err)
		}
		if c.up["android"] == nil {
			c.start("android")
		}
	}
	c.until(func() bool { return c.up["android"].Info().Keys == 100 }, "android did not catch up")
}

// TestCopies_Survive checks which numbers of copies survive a node that is down, and a lost disk.
func TestCopies_Survive(t *testing.T) {
	if testing.Short() {
		t.Skip("slow")
	}
	t.Parallel()
	for _, tt := range []struct {
		copies                     events.Copies
		survivesDown, survivesLoss bool // whether all keys stay readable
	}{{1, false, false}, {2, false, true}, {3, true, true}} {
		t.Run(fmt.Sprint("copies = ", tt.copies), func(t *testing.T) {
			t.Parallel()
			c := newCluster(t, example(1, tt.copies))
			cl := c.client()
			c.awaitReady(cl)
			s, err := cl.Scatter(t.Context(), 100, func() {})
			if err != nil || s.Stored != 100 {
				t.Fatalf("scattered %+v, %v; want 100 stored", s, err)
			}
			readable := func() bool {
				return !slices.ContainsFunc(s.Names, func(key []byte) bool {
					_, err := cl.Get(t.Context(), key)
					return err != nil
				})
			}
			c.kill("mac")
			c.awaitDown("mac")
			if got := readable(); got != tt.survivesDown {
				t.Errorf("with a node down, all keys readable = %v, want the opposite", got)
			}
			if err := os.RemoveAll(filepath.Join(c.dir, "mac")); err != nil {
				t.Fatal(err)
			}
			c.start("mac")
			if err := c.up["mac"].Filled(t.Context()); err != nil {
				t.Fatal(err)
			}
			if !tt.survivesLoss {
				c.until(func() bool { return cl.ConfirmLoss(t.Context(), "mac") == nil }, "the loss cannot be confirmed")
			}
			c.awaitReady(cl)
			if got := readable(); got != tt.survivesLoss {
				t.Errorf("after a lost disk, all keys readable = %v, want the opposite", got)
			}
			if got := c.up["mac"].Info().Keys; tt.survivesLoss && got != s.ByNode["mac"] {
				t.Errorf("mac has %d keys again, and had %d", got, s.ByNode["mac"])
			}
		})
	}
}

// While a node with a new disk copies its records, the other owners serve its keys, also for its own clients.
func TestCopies_WhileOneIsFilled(t *testing.T) {
	if testing.Short() {
		t.Skip("slow")
	}
	t.Parallel()
	clusterMap := example(1, 3)
	clusterMap.Nodes = append(clusterMap.Nodes, events.Member{Name: "pi", Rule: `prefix "pi/"`})
	t.Run("bus", func(t *testing.T) {
		t.Parallel()
		c := newCluster(t, clusterMap)
		whileMacIsFilled(c, clusterMap, func() *client.Client { return c.client() })
	})
	t.Run("through mac", func(t *testing.T) {
		t.Parallel()
		c := newClusterWithTCP(t, clusterMap)
		whileMacIsFilled(c, clusterMap, func() *client.Client {
			cl, err := client.ConnectTCP(t.Context(), c.tcp["mac"], client.Options{Timeout: needs.Patience})
			if err != nil {
				t.Fatal(err)
			}
			t.Cleanup(func() { cl.Close() })
			return cl
		})
	})
}

// whileMacIsFilled restarts mac with an empty disk, and writes and reads the keys of which it is the first owner.
func whileMacIsFilled(c *cluster, clusterMap events.Cluster, connect func() *client.Client) {
	c.kill("pi") // mac cannot finish without it
	c.kill("mac")
	if err := os.RemoveAll(filepath.Join(c.dir, "mac")); err != nil {
		c.t.Fatal(err)
	}
	c.start("mac")
	cl := connect()
	c.awaitReady(cl)
	m, err := placement.New(clusterMap)
	if err != nil {
		c.t.Fatal(err)
	}
	put := 0
	for i := range 100 {
		key := fmt.Sprint("k", i)
		if owners := m.Names(m.Owners([]byte(key), nil)); owners[0] == "mac" && !slices.Contains(owners, "pi") {
			c.put(cl, key, "v")
			if got := c.get(cl, key); got != "v" {
				c.t.Errorf("get of %s: %q, want v", key, got)
			}
			put++
		}
	}
	if put == 0 || !c.up["mac"].Info().Filling {
		c.t.Errorf("%d keys were put; want at least one, with mac still refilling", put)
	}
}

// However many owners answer a get, all nodes together count it once, also while one is down.
func TestCopies_GetsCountOnce(t *testing.T) {
	if testing.Short() {
		t.Skip("slow")
	}
	t.Parallel()
	const keys = 20
	c := newCluster(t, example(1, 3))
	cl := c.client()
	c.awaitReady(cl)
	for i := range keys {
		c.put(cl, fmt.Sprint("k", i), "v")
	}
	c.until(func() bool {
		return c.up["linux"].Info().Keys+c.up["mac"].Info().Keys+c.up["android"].Info().Keys == 3*keys
	}, "not every node has every key")
	reads := func() (n int64) {
		for _, node := range c.up {
			load := node.Info().Load
			n += load.Took[events.OpGet].Count() - load.Beside
		}
		return n
	}
	var resent int64 // upper bound: on a busy machine a slow get is also sent to the other two nodes
	for _, down := range []string{"", "linux"} {
		if down != "" {
			c.kill(down)
			c.awaitDown(down)
		}
		before := reads()
		for i := range keys {
			begun := time.Now()
			if c.get(cl, fmt.Sprint("k", i)); time.Since(begun) >= 50*time.Millisecond {
				resent += 2
			}
		}
		// An owner that was not waited for may be between its two counters.
		c.until(func() bool { got := reads() - before; return keys <= got && got <= keys+resent },
			fmt.Sprintf("with %q down the nodes do not count %d gets, and at most %d for late ones", down, keys,
				resent))
	}
}

// Raising the number of copies keeps all existing keys readable.
func TestCopies_Raised(t *testing.T) {
	if testing.Short() {
		t.Skip("slow")
	}
	t.Parallel()
	c := newCluster(t, example(1, 1))
	cl := c.client()
	s, err := cl.Scatter(t.Context(), 100, func() {})
	if err != nil || s.Stored != 100 {
		t.Fatalf("scattered %+v, %v; want 100 stored", s, err)
	}
	c.restart(example(2, 3))
	cl = c.client()
	if found, err := cl.ReadBack(t.Context(), s.Names, func() {}); err != nil || found != 100 {
		t.Errorf("%d keys read back, %v; want 100", found, err)
	}
	c.until(func() bool {
		for _, n := range c.up {
			if n.Info().Keys != 100 {
				return false
			}
		}
		return true
	}, "not every node has every key")
}
