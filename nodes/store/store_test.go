package store_test

import (
	"errors"
	"testing"
	"time"

	"go.uber.org/goleak"

	"dht/events"
	"dht/nodes/store"
	"dht/nodes/store/storetest"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

var (
	_ storetest.Store = (*store.Journal)(nil)
	_ storetest.Store = (*storetest.Memory)(nil)
)

var owner = store.Owner{Cluster: "three", Node: "linux", Map: events.MapID{Epoch: 1, Hash: 0xabc}}

func TestMemory(t *testing.T) {
	storetest.Test(t, func(t *testing.T, now func() time.Time) storetest.Store {
		return storetest.NewMemory(now)
	})
}

func TestJournal(t *testing.T) { testJournal(t, store.Options{}) }

// TestJournal_NoMemory reads every value from disk.
func TestJournal_NoMemory(t *testing.T) { testJournal(t, store.Options{Memory: 1}) }

// testJournal runs the suite on a real disk, or with -short on the one in memory.
func testJournal(t *testing.T, o store.Options) {
	storetest.Test(t, func(t *testing.T, now func() time.Time) storetest.Store {
		o := o
		if o.Now = now; testing.Short() {
			o.FS = storetest.NewDisk()
			return open(t, "data", o)
		}
		return open(t, t.TempDir(), o)
	})
}

func open(t testing.TB, dir string, o store.Options) *store.Journal {
	t.Helper()
	if o.Owner == (store.Owner{}) {
		o.Owner = owner
	}
	j, err := store.Open(dir, o)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { j.Close() })
	return j
}

// Without the watermark, an expired value would return after a restart with a slow clock.
func TestJournal_KeepsTheExpiryWatermark(t *testing.T) {
	o := store.Options{FS: storetest.NewDisk()}
	j := open(t, "data", o)
	passed := time.Now()
	saved := make(chan error, 1)
	j.AdvanceExpiryWatermark(passed, func(err error) { saved <- err })
	if err := <-saved; err != nil {
		t.Fatal(err)
	}

	mustClose(t, j)
	if got := open(t, "data", o).ExpiryWatermark(); got.Before(passed) {
		t.Errorf("after a restart the watermark is %v, want at least %v", got, passed)
	}
}

// Another process may have the directory by now, so what is left in memory is outdated.
func TestJournal_ServesNothingOnceClosed(t *testing.T) {
	j := open(t, "data", store.Options{FS: storetest.NewDisk()})
	key := storetest.NewHarness(t, j).Put("k", "v").Key
	mustClose(t, j)

	if _, _, err := j.List(nil, nil, 1); !errors.Is(err, events.ErrStopped) {
		t.Errorf("List: got %v, want ErrStopped", err)
	}
	var got error
	takeAll := func(int, int) bool { return true }
	j.GetAll([][]byte{key, key}, takeAll, func(_ int, _ events.Record, err error) { got = err })
	if !errors.Is(got, events.ErrStopped) {
		t.Errorf("GetAll: got %v, want ErrStopped", got)
	}
}
