package store_test

import (
	"errors"
	"math/rand/v2"
	"path/filepath"
	"syscall"
	"testing"

	"dht/events"
	"dht/nodes/nodetest/needs"
	"dht/nodes/store"
	"dht/nodes/store/storetest"
)

// run writes n batches, or fewer if the journal fails. With runLength, that spans several segments and merges.
func run(m *model, n int) {
	for range n {
		if m.journal.Err() != nil {
			return
		}
		m.write(1 + m.rand.IntN(6))
	}
}

const runLength = 60

// sample returns all numbers below n. Under the race detector it returns a fifth of them, evenly spread.
func sample(n int) []int {
	some := make([]int, needs.Many(n))
	for i := range some {
		some[i] = i * n / len(some)
	}
	return some
}

// steps returns the approximate number of disk operations in a run.
func steps(t *testing.T) int {
	m := newModel(t, 1)
	run(m, runLength)
	if err := m.journal.Close(); err != nil {
		t.Fatal(err)
	}
	return m.disk.Steps()
}

// The journal recovers from a kill or a power loss at every step of a run, and from another during the next start.
func TestCrash(t *testing.T) {
	if testing.Short() {
		t.Skip("takes long")
	}
	for _, last := range sample(steps(t)) {
		m := newModel(t, uint64(last))
		m.disk.SetFault(func(s storetest.Step) error {
			if s.N > last+10 {
				return storetest.ErrPower
			}
			return nil
		})
		run(m, runLength)
		m.crash()
		if last%2 == 0 {
			m.crashOnStart()
		}
		m.open()
		m.check()
		m.write(1) // on top of the recovered state
		m.crash()
		m.open()
		m.check()
		run(m, 5)
		m.check()
	}
}

// One disk operation of a run fails with an I/O error. No write is acknowledged unless it is durable, and a restart
// finds all acknowledged writes.
func TestError(t *testing.T) {
	if testing.Short() {
		t.Skip("takes long")
	}
	for _, failing := range sample(steps(t)) {
		m := newModel(t, uint64(failing))
		m.disk.SetFault(func(s storetest.Step) error {
			if s.N == failing+10 {
				return syscall.EIO
			}
			return nil
		})
		run(m, runLength)
		if err := m.journal.Err(); err != nil && !errors.Is(err, syscall.EIO) {
			t.Fatalf("step %d failed with EIO, but Err() = %v", failing, err)
		}
		m.crash()
		m.open()
		m.check()
	}
}

// After a failed sync the journal stops, and does not retry.
func TestSyncError(t *testing.T) {
	m := newModel(t, 1)
	want := m.Put("before", "v")
	syncs := 0
	m.disk.SetFault(func(s storetest.Step) error {
		if s.Op == "sync" {
			if syncs++; syncs == 1 {
				return syscall.EIO
			}
		}
		return nil
	})
	for range 3 {
		r := events.Record{Key: []byte("after"), Version: m.Clock.Next()}
		if err := m.Apply(storetest.Write(r)); !errors.Is(err, events.ErrStopped) || !errors.Is(err, syscall.EIO) {
			t.Fatalf("apply: got %v, want %v", err, events.ErrStopped)
		}
	}
	<-m.journal.Failed()
	if !errors.Is(m.journal.Err(), syscall.EIO) || syncs != 1 {
		t.Fatalf("got %d syncs and %v, want 1 and EIO", syncs, m.journal.Err())
	}
	m.Want(want)
	m.WantUnknown("after")
}

// On a full disk writes are refused and reads work. Writes work again once there is space, and a refused write never
// appears.
func TestFull(t *testing.T) {
	m := newModel(t, 1)
	want := m.Put("before", "v")
	m.disk.SetFreeSpace(0)
	var err error
	for n := 0; err == nil; n++ {
		err = m.Apply(storetest.Write(events.Record{Key: []byte("refused"), Value: make([]byte, 2000), Version: m.Clock.Next()}))
	}
	if !errors.Is(err, events.ErrReadOnly) || m.journal.Err() != nil {
		t.Fatalf("apply: got %v and %v, want %v", err, m.journal.Err(), events.ErrReadOnly)
	}
	m.Want(want)
	m.WantUnknown("refused")
	m.disk.SetFreeSpace(-1)
	after := m.Put("after", "v")
	disk := m.disk.PowerLost(rand.New(rand.NewPCG(1, 1)))
	m.journal.Close()
	m.disk = disk
	m.open()
	m.Want(want)
	m.Want(after)
	m.WantUnknown("refused")
}

func names(d *storetest.Disk) []string {
	names, _ := d.Names("data")
	return names
}

// While a write is being synced, it is neither visible nor acknowledged.
func TestDurableFirst(t *testing.T) {
	m := newModel(t, 2)
	old := m.Put("k", "old")
	acked, synced := false, 0
	m.disk.SetFault(func(s storetest.Step) error {
		if s.Op == "sync" {
			synced++
			got, err := m.journal.Get(old.Key)
			if err != nil || !storetest.Same(got, old) || m.Keys("") != "k" || m.journal.Newest() != old.Version || acked {
				t.Error("a write is visible or acknowledged before it is durable")
			}
		}
		return nil
	})
	next := events.Record{Key: []byte("k"), Value: []byte("next"), Version: m.Clock.Next()}
	other := events.Record{Key: []byte("other"), Value: []byte("v"), Version: m.Clock.Next()}
	done := make(chan error, 1)
	m.journal.Apply([]events.Change{storetest.Write(next), storetest.Write(other)}, func(err error) { acked = true; done <- err })
	if err := <-done; err != nil || synced != 1 {
		t.Fatalf("got %d syncs and %v, want 1 and no error", synced, err)
	}
	m.disk.SetFault(nil)
	m.Want(next)
}

// The nested directories that a first start creates survive a power loss, even if an earlier start was killed halfway.
func TestCrash_FirstStart(t *testing.T) {
	dir := filepath.Join(string(filepath.Separator), "home", "dht", "three", "linux")
	for seed := range uint64(300) {
		r := rand.New(rand.NewPCG(seed, 1))
		disk, last := storetest.NewDisk(), r.IntN(20)
		disk.SetFault(func(s storetest.Step) error {
			if s.N > last {
				return storetest.ErrPower
			}
			return nil
		})
		if j, err := store.Open(dir, store.Options{Owner: owner, FS: disk}); err == nil {
			_ = j.Close()
		}
		disk = disk.Killed()
		j, err := store.Open(dir, store.Options{Owner: owner, FS: disk})
		if err != nil {
			t.Fatalf("seed %d: killed after step %d: %v", seed, last, err)
		}
		h := storetest.NewHarness(t, j)
		want := h.Put("k", "v")
		disk = disk.PowerLost(r)
		_ = j.Close()
		if j, err = store.Open(dir, store.Options{Owner: owner, FS: disk}); err != nil {
			t.Fatalf("seed %d: after the power was lost: %v", seed, err)
		}
		h.Store = j
		if got, err := j.Get(want.Key); err != nil || !storetest.Same(got, want) {
			t.Fatalf("seed %d: got %v, %v, want %v", seed, got, err, want)
		}
		must(j.Close())
	}
}
