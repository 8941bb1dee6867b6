package integration_test

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"testing"
	"time"

	"dht/client"
	"dht/client/restore"
)

// keepBusy writes a counter, sessions and a lock until the test ends.
func (f *fixture) keepBusy() {
	var writer sync.WaitGroup
	f.Cleanup(writer.Wait)
	writer.Go(func() {
		ctx := context.WithoutCancel(f.Context())
		for i := 0; f.Context().Err() == nil; i++ {
			_, _ = f.c.Put(ctx, []byte("app/counter"), fmt.Append(nil, i))
			_, _ = f.c.Put(ctx, fmt.Append(nil, "app/session/", i), []byte("s"), client.TTL(time.Hour))
			_, _ = f.c.Put(ctx, []byte("app/lock"), []byte("l"), client.TTL(time.Hour))
			_, _ = f.c.Delete(ctx, []byte("app/lock"))
		}
	})
}

func TestBurstOptions_UndoDeleteAmongOtherWrites(t *testing.T) {
	for _, copies := range []int{1, 3} {
		t.Run(fmt.Sprint(copies), func(t *testing.T) {
			t.Parallel()
			f := start(t, copies)
			f.checkpoint()
			f.keepBusy()
			for i := range 30 {
				f.put(fmt.Sprint("app/notes/", i), "text")
			}
			want := f.dump("app/notes/")
			f.checkpoint()
			for key := range want {
				f.delete(key)
			}
			f.checkpoint()
			f.put("app/notes/7", "written later")
			want["app/notes/7"] = "written later"

			list, err := f.c.RecentChanges(f.Context(), client.RecentOptions{})
			f.check(nil, err)
			deletes := slices.DeleteFunc(list.Bursts, func(b client.Burst) bool { return b.Action != client.BurstDeleted })
			if len(deletes) != 1 || deletes[0].Count != 30 || string(deletes[0].Prefix) != "app/notes/" {
				t.Fatalf("got %+v, want one delete of 30 keys under app/notes/", deletes)
			}
			f.restore(deletes[0].RestoreTo, restore.BurstOptions(deletes[0]))
			f.expect("app/notes/", want)
		})
	}
}
