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

// TestFate_WriteProtected makes the disk read-only at each step of a run: the process is never asked to end, what was
// acknowledged is read, and nothing else comes back, whatever the crash that follows leaves.
func TestFate_WriteProtected(t *testing.T) {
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
			time.Sleep(5 * time.Second) // of the bubble's clock: what is done at rest is done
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
				t.Fatalf("step %d: the process is asked to end: %v", k, m.journal.Err())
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

// TestOpen_ReadOnly reads a folder as a kill has left it, and leaves it so.
func TestOpen_ReadOnly(t *testing.T) {
	dir, killed := t.TempDir(), t.TempDir()
	j := open(t, dir, store.Options{Sealed: 4096})
	h := storetest.NewHarness(t, j)
	for i := range 50 {
		h.Put(fmt.Sprint("k", i%20), string(make([]byte, i)))
	}
	last := h.Put("k", "v")
	copyRunning(t, killed, dir)
	must(os.Remove(killed + "/lock")) // as in a copy
	must(j.Close())
	before := contents(t, killed)
	for range 2 {
		j, err := store.Open(killed, store.Options{Owner: owner, ReadOnly: true})
		if err != nil {
			t.Fatal(err)
		}
		h := storetest.NewHarness(t, j)
		h.Want(last)
		if err := h.Apply(storetest.Write(events.Record{Key: []byte("k"), Version: h.Clock.Next()})); !errors.Is(err, events.ErrReadOnly) {
			t.Errorf("a write: %v", err)
		}
		if err := h.Reserve(h.Clock.Next()); !errors.Is(err, events.ErrReadOnly) {
			t.Errorf("a note: %v", err)
		}
		if r, err := store.Check(killed, store.Options{}); err != nil || r.Keys != 21 || r.Damage != nil { // beside it
			t.Errorf("check: %+v, %v", r, err)
		}
		if err := j.Close(); err != nil {
			t.Error(err)
		}
		if after := contents(t, killed); after != before {
			t.Errorf("the folder is %s, it was %s", after, before)
		}
	}
	open(t, t.TempDir(), store.Options{ReadOnly: true}) // nothing is there to read
}
