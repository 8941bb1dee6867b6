package store_test

import (
	"errors"
	"fmt"
	"maps"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"dht/events"
	"dht/nodes/nodetest/needs"
	"dht/nodes/store"
	"dht/nodes/store/storetest"
)

var errnos = []syscall.Errno{syscall.EIO, syscall.ENOSPC, syscall.EDQUOT, syscall.EFBIG, syscall.EMFILE, syscall.ENFILE}

// failing fails the k-th step of one kind.
type failing struct {
	op    string
	k     int64
	errno syscall.Errno
	seen  atomic.Int64
}

func (f *failing) step(s storetest.Step) error {
	if s.Op == f.op && f.seen.Add(1) == f.k {
		return f.errno
	}
	return nil
}

func (f *failing) fired() bool { return f.seen.Load() >= f.k }

// Each kind of disk operation fails at many points of a run, with every relevant error. Nothing is lost, nothing is
// acknowledged after a failed sync, and a refused write does not appear after a crash.
func TestDiskError(t *testing.T) {
	needs.Speed(t)
	for _, op := range []string{"create", "write", "truncate", "sync", "rename", "remove", "syncdir"} {
		for _, errno := range errnos {
			t.Run(fmt.Sprint(op, "/", errno), func(t *testing.T) {
				k := int64(1)
				for failOnce(t, &failing{op: op, k: k, errno: errno}) {
					k += 1 + k/8
				}
				if k < 5 && op != "remove" { // removals depend on the timing of merges
					t.Fatalf("there were fewer than %d steps to fail", k)
				}
			})
		}
	}
}

// failOnce reports whether the step was reached.
func failOnce(t *testing.T, f *failing) bool {
	t.Helper()
	m := newModel(t, uint64(f.k))
	m.disk.SetFault(f.step)
	for range runLength / 2 {
		failed := m.journal.Err() != nil
		m.write(1 + m.rand.IntN(6))
		if failed {
			m.wantStopped()
			break
		}
	}
	m.wantStoppedOnlyIfFatal(f)
	expected, metadata := maps.Clone(m.expected), m.metadata // the outcome of a failed sync is unknown until the crash
	m.check()
	m.expected, m.metadata = expected, metadata
	m.crash()
	m.open()
	m.check()
	m.write(1)
	m.crash()
	m.open()
	m.check()
	return f.fired()
}

// wantStopped checks that the journal acknowledges no more writes.
func (m *model) wantStopped() {
	m.t.Helper()
	err := m.Apply(storetest.Write(events.Record{Key: []byte("never"), Version: m.Clock.Next()}))
	if !errors.Is(err, events.ErrStopped) || !errors.Is(m.journal.Ready(), events.ErrStopped) {
		m.t.Fatalf("after a failure: %v, %v, want %v", err, m.journal.Ready(), events.ErrStopped)
	}
	<-m.journal.Failed() // signals the process to exit
}

// wantStoppedOnlyIfFatal checks that a transient error has not stopped the journal.
func (m *model) wantStoppedOnlyIfFatal(f *failing) {
	m.t.Helper()
	transient := f.errno != syscall.EIO && (f.op == "create" || f.op == "write" || f.op == "rename")
	if err := m.journal.Err(); err != nil && (transient || !f.fired()) {
		m.t.Fatalf("%s %d, %v: the journal stopped: %v", f.op, f.k, f.errno, err)
	}
}

// A failed sync is final and is not retried, whatever the error. The refused write is absent after a kill.
func TestDiskError_Sync(t *testing.T) {
	for _, errno := range errnos {
		t.Run(fmt.Sprint(errno), func(t *testing.T) {
			m := newModel(t, 1)
			want := m.Put("before", "v")
			syncs := &failing{op: "sync", k: 1, errno: errno}
			m.disk.SetFault(syncs.step)
			r := events.Record{Key: []byte("refused"), Value: make([]byte, 500), Version: m.Clock.Next()}
			if err := m.Apply(storetest.Write(r)); !errors.Is(err, events.ErrStopped) || errors.Is(err, events.ErrReadOnly) {
				t.Fatalf("apply: %v, want %v", err, events.ErrStopped)
			}
			m.wantStopped()
			if n := syncs.seen.Load(); n != 1 {
				t.Fatalf("%d syncs, want 1", n)
			}
			disk := m.disk.Killed()
			m.journal.Close()
			m.disk = disk
			m.open()
			m.Want(want)
			m.WantUnknown("refused")
		})
	}
}

// If a partial write to a full disk cannot be rolled back, the journal stops.
func TestDiskError_RollbackFails(t *testing.T) {
	for _, op := range []string{"truncate", "sync"} {
		m := newModel(t, 1)
		m.Put("before", "v")
		m.disk.SetFault(func(s storetest.Step) error {
			if s.Op == op || s.Op == "write" {
				return syscall.ENOSPC
			}
			return nil
		})
		r := events.Record{Key: []byte("refused"), Value: make([]byte, 500), Version: m.Clock.Next()}
		if err := m.Apply(storetest.Write(r)); !errors.Is(err, events.ErrStopped) {
			t.Fatalf("apply: %v, want %v", err, events.ErrStopped)
		}
		m.wantStopped()
	}
}

// Every out-of-space error makes the journal read-only. It becomes ready once there is space, even without a write.
func TestDiskError_ReadOnly(t *testing.T) {
	for _, errno := range []syscall.Errno{syscall.ENOSPC, syscall.EDQUOT, syscall.EFBIG} {
		synctest.Test(t, func(t *testing.T) {
			m := newModel(t, 1)
			want := m.Put("before", "v")
			var full atomic.Bool
			full.Store(true)
			m.disk.SetFault(func(s storetest.Step) error {
				if s.Op == "write" && full.Load() {
					return errno
				}
				return nil
			})
			r := events.Record{Key: []byte("refused"), Value: []byte("v"), Version: m.Clock.Next()}
			if err := m.Apply(storetest.Write(r)); !errors.Is(err, events.ErrReadOnly) {
				t.Fatalf("apply: %v, want %v", err, events.ErrReadOnly)
			}
			time.Sleep(5 * time.Second) // virtual time
			if err := m.journal.Ready(); !errors.Is(err, events.ErrReadOnly) || !errors.Is(err, errno) {
				t.Fatalf("ready: %v, want %v because of %v", err, events.ErrReadOnly, errno)
			}
			m.Want(want)
			full.Store(false)
			time.Sleep(5 * time.Second)
			if err := m.journal.Ready(); err != nil {
				t.Fatalf("Ready with free space: got %v, want nil", err)
			}
			m.WantUnknown("refused")
			if err := m.journal.Close(); err != nil {
				t.Fatal(err)
			}
		})
	}
}

// While there is no file descriptor for the next segment, the active one keeps growing and no write is refused.
func TestDiskError_NoDescriptor(t *testing.T) {
	m := newModelOn(t, storetest.NewDisk(), 1024)
	m.disk.SetFault(func(s storetest.Step) error {
		if s.Op == "create" || s.Op == "open" {
			return syscall.EMFILE
		}
		return nil
	})
	for i := range 100 {
		m.Put(fmt.Sprint(i), "value")
	}
	if n := len(names(m.disk)); n != 2 { // the segment and node.json
		t.Fatalf("got %d files, want 2", n)
	}
	m.disk.SetFault(nil)
	m.Put("last", "value")
	m.Put("last", "value")
	if n := len(names(m.disk)); n < 3 || m.journal.Ready() != nil {
		t.Fatalf("got %d files and %v, want at least 3 and a ready journal", n, m.journal.Ready())
	}
}

// If a disk operation fails during Open, it succeeds or returns that error. No record changes, and the next Open works.
func TestDiskError_Open(t *testing.T) {
	for _, op := range []string{"open", "create", "write", "truncate", "sync", "rename", "remove", "syncdir"} {
		for _, errno := range errnos {
			for k := int64(1); ; k++ {
				m := newModel(t, uint64(k))
				run(m, 20)
				m.crash()
				f := &failing{op: op, k: k, errno: errno}
				m.disk.SetFault(f.step)
				m.options.FS = m.disk
				j, err := store.Open("data", m.options)
				if err == nil {
					m.journal = j
				} else if !errors.Is(err, errno) {
					t.Fatalf("%s %d, %v: %v", op, k, errno, err)
				}
				m.crash()
				m.open()
				m.check()
				if !f.fired() {
					break
				}
			}
		}
	}
}
