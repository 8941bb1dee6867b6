package store_test

import (
	"errors"
	"fmt"
	"os"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"dht/events"
	"dht/nodes/store"
	"dht/nodes/store/storetest"
)

// The disk becomes read-only at various steps of a run. The process keeps running, acknowledged writes can be read, and
// refused writes do not appear after a crash.
func TestDiskError_WriteProtected(t *testing.T) {
	for k, steps := 1, 2; k < steps; k += 1 + k/8 {
		synctest.Test(t, func(t *testing.T) {
			m := newModel(t, uint64(k))
			first := m.disk.Steps()
			m.disk.SetFault(func(s storetest.Step) error {
				if s.N-first >= k && s.Op != "open" {
					return syscall.EROFS
				}
				return nil
			})
			run(m, runLength/2)
			time.Sleep(5 * time.Second) // virtual time; lets the idle work finish
			r := events.Record{Key: []byte("refused"), Value: []byte("v"), Version: m.Clock.Next()}
			err := m.Apply(storetest.Write(r))
			if steps = m.disk.Steps() - first; steps < k {
				return
			}
			if !errors.Is(err, events.ErrReadOnly) || !errors.Is(m.journal.Ready(), events.ErrReadOnly) {
				t.Fatalf("step %d: %v, %v, want %v", k, err, m.journal.Ready(), events.ErrReadOnly)
			}
			select {
			case <-m.journal.Failed():
				t.Fatalf("step %d: the journal failed, want it to stay readable: %v", k, m.journal.Err())
			default:
			}
			m.WantUnknown("refused")
			m.check()
			m.crash()
			m.open()
			m.check()
			m.WantUnknown("refused")
			if err := m.journal.Close(); err != nil {
				t.Fatal(err)
			}
		})
	}
}

// A read-only journal reads the directory of a killed node without modifying it.
func TestOpen_ReadOnly(t *testing.T) {
	dir, killed := t.TempDir(), t.TempDir()
	j := open(t, dir, store.Options{Sealed: 4096})
	h := storetest.NewHarness(t, j)
	for i := range 50 {
		h.Put(fmt.Sprint("k", i%20), string(make([]byte, i)))
	}
	last := h.Put("k", "v")
	storetest.CopyRunning(t, killed, dir)
	must(os.Remove(killed + "/lock")) // as in a copy
	must(j.Close())
	before := storetest.Contents(t, killed)
	for range 2 {
		j, err := store.Open(killed, store.Options{Owner: owner, ReadOnly: true})
		if err != nil {
			t.Fatal(err)
		}
		h := storetest.NewHarness(t, j)
		h.Want(last)
		if err := h.Apply(storetest.Write(events.Record{Key: []byte("k"), Version: h.Clock.Next()})); !errors.Is(err, events.ErrReadOnly) {
			t.Errorf("Apply: got %v, want ErrReadOnly", err)
		}
		if err := h.Reserve(h.Clock.Next()); !errors.Is(err, events.ErrReadOnly) {
			t.Errorf("Reserve: got %v, want ErrReadOnly", err)
		}
		// While it is open.
		if r, err := store.Check(killed, store.Options{}); err != nil || r.Keys != 21 || r.Damage != nil {
			t.Errorf("Check = %+v, %v; want 21 keys and no damage", r, err)
		}
		if err := j.Close(); err != nil {
			t.Error(err)
		}
		if after := storetest.Contents(t, killed); after != before {
			t.Errorf("the directory changed to %s, from %s", after, before)
		}
	}
	open(t, t.TempDir(), store.Options{ReadOnly: true}) // an empty directory opens too
}
