package store_test

import (
	"errors"
	"fmt"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"dht/events"
	"dht/nodes/store/storetest"
)

// takeAllSpace lets another program fill the disk.
func (m *model) takeAllSpace() {
	m.disk.SetContent("other", nil)
	m.disk.SetContent("other", make([]byte, smallDisk-m.disk.Size()))
}

func (m *model) spareSize() int { return len(m.disk.Content(filepath.Join("data", "reserve"))) }

// Every lock that a journal has stored can be committed and released, whatever takes the disk's space afterwards.
func TestFull_ReleasesEveryLock(t *testing.T) {
	for _, c := range []struct {
		name             string
		size             int
		restart, deletes bool
	}{
		{name: "long values", size: 50_000},
		{name: "short values", size: 500},
		{name: "after a crash", size: 20_000, restart: true},
		{name: "after many deletes", size: 20_000, deletes: true},
	} {
		t.Run(c.name, func(t *testing.T) {
			m := onSmallDisk(t)
			locks := 0
			for m.tryPut(fmt.Sprint(locks), c.size, events.IntentExpires) == nil {
				locks++
			}
			if locks < 2 {
				t.Fatalf("only %d locks fit", locks)
			}

			m.takeAllSpace()
			if c.restart {
				m.restartOn(m.disk.Killed())
			}
			for i := 0; c.deletes; i++ {
				key := fmt.Append(nil, strings.Repeat("k", 1000), i)
				if m.Apply(storetest.Write(events.Record{Key: key, Deleted: true, Version: m.Clock.Next()})) != nil {
					break
				}
			}

			for _, expires := range []int64{events.IntentExpires, 0} {
				for i := range locks {
					m.takeAllSpace()
					if err := m.tryPut(fmt.Sprint(i), c.size, expires); err != nil {
						t.Fatalf("replace lock %d of %d, with the expiry time %d: %v", i, locks, expires, err)
					}
				}
			}
		})
	}
}

// Write-backs may use the space that is kept for them, but not that for deletes.
func TestFull_WriteBacks(t *testing.T) {
	const lockSpace, size = 128 << 10, 10_000
	m := onSmallDisk(t)
	m.options.LockSpace = lockSpace
	m.restartOn(m.disk.Killed())
	keys := m.fillDisk(size, 0)
	m.takeAllSpace()

	stored := 0
	for ; ; stored++ {
		value := []byte(strings.Repeat("v", size))
		change := storetest.Write(events.Record{Key: fmt.Append(nil, "copy", stored), Value: value, Version: m.Clock.Next()})
		change.WriteBack = true
		if err := m.Apply(change); errors.Is(err, events.ErrReadOnly) {
			break
		} else if err != nil {
			t.Fatal(err)
		}
	}
	if bytes := stored * size; bytes < lockSpace/4 || bytes > lockSpace {
		t.Errorf("write-backs have stored %d bytes, want at least a quarter of %d, and no more than all", bytes, lockSpace)
	}

	for i := range keys {
		m.Delete(fmt.Sprint(i))
	}
}

// The space for a release is freed when the journal is idle.
func TestFull_LockSpaceIsFreed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const size = 100_000
		m := onSmallDisk(t)
		if err := errors.Join(m.tryPut("k", size, events.IntentExpires), m.tryPut("k", 1, 0)); err != nil {
			t.Fatal(err)
		}

		busy := m.spareSize()
		time.Sleep(5 * time.Second) // virtual time
		if idle := m.spareSize(); busy-idle < 2*size {
			t.Errorf("the spare space has shrunk from %d to %d bytes, want %d less", busy, idle, 2*size)
		}
	})
}
