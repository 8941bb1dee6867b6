package store_test

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"dht/events"
	"dht/nodes/store"
	"dht/nodes/store/storetest"
)

const smallDisk = 1 << 20

// onSmallDisk opens a journal with spare space on a disk of smallDisk bytes.
func onSmallDisk(t *testing.T) *model {
	m := newModelOn(t, storetest.NewDisk(), 32<<10)
	m.options.SpareSpace = true
	m.disk.SetCapacity(smallDisk)
	m.restartOn(m.disk)
	return m
}

func (m *model) tryPut(key string, size int, expires int64) error {
	return m.Apply(storetest.Write(events.Record{Key: []byte(key), Value: []byte(strings.Repeat("v", size)),
		Expires: expires, Version: m.Clock.Next()}))
}

// fillDisk writes the keys 0 to n-1, until the disk is full.
func (m *model) fillDisk(size int, expires int64) (n int) {
	m.t.Helper()
	for ; ; n++ {
		err := m.tryPut(fmt.Sprint(n), size, expires)
		if errors.Is(err, events.ErrReadOnly) && m.disk.Size() > smallDisk*9/10 {
			return n
		} else if err != nil {
			m.t.Fatalf("at %d bytes: %v", m.disk.Size(), err)
		}
	}
}

// wantRecovery checks that the journal becomes ready by itself, and then accepts values for a third of the disk.
func (m *model) wantRecovery() {
	m.t.Helper()
	time.Sleep(5 * time.Second) // virtual time
	if err := m.journal.Ready(); err != nil {
		m.t.Fatalf("not ready at %d bytes: %v", m.disk.Size(), err)
	}
	if size := len(m.disk.Content(filepath.Join("data", "reserve"))); size < 64<<10 {
		m.t.Fatalf("the spare space has %d bytes, want at least 64 KiB", size)
	}
	for i := range smallDisk / 3 / 2000 {
		if err := m.tryPut(fmt.Sprint("later", i), 2000, 0); err != nil {
			m.t.Fatalf("value %d after the recovery: %v", i, err)
		}
	}
}

// On a full disk all keys can be deleted, in any order, and then values can be written again.
func TestFull_Delete(t *testing.T) {
	for _, c := range []struct {
		name             string
		size             int
		restart, foreign bool
	}{
		{name: "long values", size: 5000},
		{name: "short values", size: 120}, // their tombstones need several times the spare space
		{name: "after a crash", size: 500, restart: true},
		{name: "filled by another program", size: 500, restart: true, foreign: true},
	} {
		t.Run(c.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				m := onSmallDisk(t)
				n := m.fillDisk(c.size, 0)
				if c.foreign {
					m.disk.SetContent("other", make([]byte, smallDisk-m.disk.Size()))
				}
				if c.restart {
					m.restartOn(m.disk.Killed())
				}
				if err := m.Reserve(m.Clock.Next()); err != nil { // a Paxos promise needs this reservation
					t.Fatal(err)
				}
				for _, i := range m.rand.Perm(n) {
					m.Delete(fmt.Sprint(i))
				}
				m.Advance(2 * time.Minute)
				m.journal.Forget(events.LastAt(m.Now()))
				m.wantRecovery()
				m.restartOn(m.disk.PowerLost(rand.New(rand.NewPCG(1, 1))))
				if keys := m.Keys(""); strings.Count(keys, "later") != len(strings.Fields(keys)) || m.journal.Damage() != nil {
					t.Errorf("after a crash: got keys %.80q, damage %q; want only the later keys",
						keys, m.journal.Damage())
				}
			})
		})
	}
}

// Puts cannot use the space that deletes take from the spare space, and do not make deletes in the same batch fail.
func TestFull_ValuesBesideDeletes(t *testing.T) {
	m := onSmallDisk(t)
	m.fillDisk(5000, 0)
	m.disk.SetContent("other", make([]byte, smallDisk-m.disk.Size()))
	puts, deletes := make(chan error, 20), make(chan error, 20)
	for i := range cap(puts) {
		r := events.Record{Key: fmt.Append(nil, "absent", i), Version: m.Clock.Next()}
		m.journal.Apply([]events.Change{storetest.Write(r)}, func(err error) { puts <- err })
		r.Deleted, r.Version = true, m.Clock.Next()
		m.journal.Apply([]events.Change{storetest.Write(r)}, func(err error) { deletes <- err })
	}
	for range cap(puts) {
		if put, del := <-puts, <-deletes; !errors.Is(put, events.ErrReadOnly) || del != nil {
			t.Fatalf("put: %v, delete: %v; want ErrReadOnly and nil", put, del)
		}
	}
	if err := m.journal.Ready(); !errors.Is(err, events.ErrReadOnly) {
		t.Errorf("Ready = %v, want ErrReadOnly", err)
	}
}

// Expired values give their space back without any request.
func TestFull_Expiry(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := onSmallDisk(t)
		m.fillDisk(5000, m.Now().Add(time.Minute).UnixMilli())
		m.Advance(time.Hour)
		m.wantRecovery()
	})
}

// Garbage does not fill a disk that is large enough for the live values.
func TestFull_Overwrite(t *testing.T) {
	m := onSmallDisk(t)
	const size = 5000
	for i := range 2000 {
		if err := m.tryPut(fmt.Sprint(m.rand.IntN(smallDisk*2/3/size)), size, 0); err != nil {
			t.Fatalf("write %d: %v", i, err)
		}
	}
}

// The spare space grows with the largest segment, and a check ignores it.
func TestFull_SpareSpaceOnDisk(t *testing.T) {
	dir := t.TempDir()
	j := open(t, dir, store.Options{SpareSpace: true})
	storetest.NewHarness(t, j).Put("k", strings.Repeat("v", 100_000))
	must(j.Close())
	if info, err := os.Stat(filepath.Join(dir, "reserve")); err != nil || info.Size() < 200_000 || info.Size() > 300_000 {
		t.Fatalf("the spare space is %+v, %v; want 200 to 300 kB", info, err)
	}
	if r, err := store.Check(dir, store.Options{}); err != nil || r.Damage != nil || r.Keys != 1 {
		t.Errorf("Check = %+v, %v; want 1 key and no damage", r, err)
	}
}
