package chans_test

import (
	"context"
	"slices"
	"testing"
	"testing/synctest"

	"dht/events/util/chans"
)

func TestAhead_YieldsAllAfterTheContextIsDone(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	cancel()

	got := slices.Collect(chans.Ahead(ctx, func(_ context.Context, send func(int) bool) {
		for i := 0; i < 3 && send(i); i++ {
		}
	}))
	if want := []int{0, 1, 2}; !slices.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}

func TestAhead_StopsTheProducer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		produced := 0
		returned := false
		for range chans.Ahead(t.Context(), func(ctx context.Context, send func(int) bool) {
			for produced++; send(produced); produced++ {
			}
			<-ctx.Done()
			returned = true
		}) {
			synctest.Wait()
			if produced != 2 {
				t.Errorf("%d values are produced while the first is handled, want 2", produced)
			}
			break
		}
		if !returned {
			t.Error("the loop returned before the producer did")
		}
	})
}
