package store_test

import (
	"bytes"
	"fmt"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"

	"dht/events"
	"dht/nodes/store"
	"dht/nodes/store/storetest"
)

// Regular writes find the padding in place, so their syncs need not update the file size.
func TestIdle_KeepsPaddingBetweenRegularWrites(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := newModel(t, 2)
		for _, step := range []struct {
			pause  time.Duration
			padded bool
		}{{time.Second, true}, {time.Minute, false}, {time.Minute, true}, {time.Hour, false}, {2 * time.Second, false}} {
			m.Put("k", "v")
			time.Sleep(step.pause)
			synctest.Wait()
			if padded := bytes.HasSuffix(m.disk.Content(firstSegment), []byte{'\r'}); padded != step.padded {
				t.Errorf("after %v: padded = %t, want the opposite", step.pause, padded)
			}
		}
	})
}

func TestIdle_SealsALargeActiveSegment(t *testing.T) {
	if testing.Short() {
		t.Skip("takes long")
	}
	synctest.Test(t, func(t *testing.T) {
		disk := storetest.NewDisk()
		j, err := store.Open("data", store.Options{Owner: owner, FS: disk})
		if err != nil {
			t.Fatal(err)
		}
		defer j.Close()
		h, value := storetest.NewHarness(t, j), bytes.Repeat([]byte("v"), 600<<10)
		var changes []events.Change
		for i := range 41 {
			r := events.Record{Key: fmt.Append(nil, i), Value: value, Version: h.Clock.Next(),
				Expires: time.Now().Add(time.Second).UnixMilli()}
			changes = append(changes,
				events.Change{Key: r.Key, Decide: func(events.Record) (events.Record, bool) { return r, true }})
		}
		for _, batch := range [][]events.Change{changes[:40], changes[40:]} { // the last one begins a segment
			if err := h.Apply(batch...); err != nil {
				t.Fatal(err)
			}
		}
		time.Sleep(5 * time.Minute)
		synctest.Wait()
		names, _ := disk.Names("data")
		for _, name := range names {
			b := disk.Content(filepath.Join("data", name))
			if len(b) > len(value) && !bytes.Contains(b[len(b)-256:], []byte(`"seal`)) {
				t.Errorf("%s has %d bytes and is not sealed, so it is never merged", name, len(b))
			}
		}
	})
}
