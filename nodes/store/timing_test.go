package store_test

import (
	"testing"
	"testing/synctest"
	"time"

	"dht/events"
	"dht/nodes/store"
	"dht/nodes/store/storetest"
)

func TestJournal_MeasuresItsDisk(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		disk := storetest.NewDisk()
		j := open(t, "data", store.Options{FS: disk})
		want := func(when string, syncTime, wait time.Duration) {
			t.Helper()
			if j.SyncTime() != syncTime || j.DiskWait() != wait {
				t.Errorf("%s: sync time %v and wait %v, want %v and %v", when, j.SyncTime(), j.DiskWait(), syncTime, wait)
			}
		}
		synctest.Wait()
		disk.SetSyncTime(time.Second)
		storetest.NewHarness(t, j).Put("k", "v")
		want("after a write", time.Second, 0)

		disk.SetSyncTime(time.Minute)
		done := make(chan error)
		j.Reserve(events.LastAt(time.Now()), func(err error) { done <- err })
		time.Sleep(20 * time.Second)
		want("during a write of the metadata", time.Second, 20*time.Second)
		time.Sleep(time.Minute)
		want("after its first sync", time.Minute, 80*time.Second)
		if err := <-done; err != nil {
			t.Fatal(err)
		}
		want("after it", time.Minute, 0)

		disk.SetSyncTime(0)
		for range 8 {
			storetest.NewHarness(t, j).Put("k", "v")
		}
		want("after the disk has recovered", 0, 0)

		j.Close()
		disk.SetSyncTime(time.Second)
		j = open(t, "data", store.Options{FS: disk})
		disk.SetSyncTime(0)
		want("after a restart", time.Second, 0)
	})
}
