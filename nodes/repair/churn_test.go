package repair_test

import (
	"flag"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"dht/events"
	"dht/nodes/nodetest"
	"dht/nodes/nodetest/needs"
)

var churnHours = flag.Int("churn-hours", 1, "virtual hours of TestChurn_LevelsOff")

// openSessions stores n new keys, numbered from first, in every node that is not cut off.
func (c *running) openSessions(first, n int, ttl time.Duration) {
	reqs, value := make([]events.Request, n), []byte("the thirty bytes of a session.")
	for i := range reqs {
		reqs[i] = events.Request{Key: keyAt(first + i), Value: value, Version: c.nodes["linux"].Clock.Next(),
			Expires: time.Now().Add(ttl).UnixMilli()}
	}
	for some := range slices.Chunk(reqs, events.MaxEntries) {
		for name := range c.nodes {
			if name == c.set(func(*path) {}).cut {
				continue
			}
			if a, _ := c.request(name, name, events.OpAccept, some); a[0].Status != events.StatusStored {
				c.t.Fatalf("%s: %+v", name, a[0])
			}
		}
	}
}

// files returns the files of a node's data directory, and their total size.
func (j *journals) files(name string) (modified map[string]time.Time, size int64) {
	synctest.Wait()
	entries, err := os.ReadDir(filepath.Join(j.dir, name))
	if err != nil {
		j.tb.Fatal(err)
	}
	modified = map[string]time.Time{}
	for _, e := range entries {
		info, err := e.Info()
		if err != nil {
			j.tb.Fatal(err)
		}
		modified[e.Name()], size = info.ModTime(), size+info.Size()
	}
	return modified, size
}

// indexed returns the number of entries in a node's index, including tombstones.
func (j *journals) indexed(name string, keys int) (n int) {
	for i := range keys {
		if r, _ := j.stores[name].Get(keyAt(i)); r.Known() {
			n++
		}
	}
	return n
}

// leftover is the garbage that is not worth a merge, plus the active segment.
const leftover = 3 << 20

// A node holds at most the sessions of the last 15 minutes, however long the churn has lasted.
func TestChurn_LevelsOff(t *testing.T) {
	if testing.Short() {
		t.Skip("slow")
	}
	synctest.Test(t, func(t *testing.T) {
		const lineSize, tombstoneSize = 160, 90
		perMinute, keys := needs.Many(1000), 0
		c := run(t, openJournals(t, nodetest.Three(1, 3)), path{})
		for hour := range *churnHours {
			var disk int64
			for range 60 {
				c.openSessions(keys, perMinute, time.Minute)
				keys += perMinute
				time.Sleep(time.Minute)
				_, size := c.files("mac")
				disk = max(disk, size)
			}
			var memory runtime.MemStats
			runtime.GC()
			runtime.ReadMemStats(&memory)
			entries := c.indexed("mac", keys)
			t.Logf("hour %d: %d keys so far; %d KB on disk, %d index entries, %d KB of heap",
				hour+1, keys, disk/1000, entries, memory.HeapAlloc/1000)
			if disk > int64(15*perMinute*lineSize+leftover) || entries > 15*perMinute+leftover/tombstoneSize {
				t.Fatal("the node holds more than the sessions of 15 minutes")
			}
		}
	})
}

// The purge waits for an absent node, completes without further writes, and then leaves the disk alone.
func TestChurn_PurgesWhenIdle(t *testing.T) {
	if testing.Short() {
		t.Skip("slow")
	}
	synctest.Test(t, func(t *testing.T) {
		const keys = 50_000
		c := run(t, openJournals(t, nodetest.Three(1, 3)), path{})
		c.openSessions(0, keys, 10*time.Second)
		c.set(func(p *path) { p.cut = "android" })
		time.Sleep(20 * time.Minute)
		if info := c.nodes["mac"].Info(); !slices.Equal(info.PurgeWaitsFor, []string{"android"}) ||
			c.indexed("mac", keys) != keys {
			t.Errorf("%d bytes of tombstones wait for %q", info.TombstoneBytes, info.PurgeWaitsFor)
		}
		c.set(func(p *path) { p.cut = "" })
		for i, when := range []string{"android has returned", "a second burst"} {
			c.openSessions(keys, i*keys, 10*time.Second)
			time.Sleep(12 * time.Minute)
			for name, n := range c.nodes {
				_, size := c.files(name)
				t.Logf("12 minutes after %s: %s has %d bytes", when, name, size)
				if waits := n.Info().PurgeWaitsFor; size > leftover || waits != nil {
					t.Errorf("the purge is incomplete, and waits for %q", waits)
				}
			}
		}
		before, _ := c.files("mac")
		time.Sleep(35 * time.Minute)
		after, _ := c.files("mac")
		for file, modified := range after {
			if !modified.Equal(before[file]) {
				t.Errorf("an idle node has written %s", file)
			}
		}
	})
}
