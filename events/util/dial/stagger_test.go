package dial_test

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"dht/events/util/dial"
)

// Attempt 0 succeeds only once it is canceled, attempt 1 fails at once, and the others succeed at once.
func TestStaggered(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		try := func(ctx context.Context, i int) (int, error) {
			switch i {
			case 0:
				<-ctx.Done()
			case 1:
				return i, errors.New("refused")
			}
			return i, nil
		}

		var got string
		start := time.Now()
		discard := func(i int) { got += fmt.Sprintf("%d is discarded", i) }
		for i, err := range dial.Staggered(t.Context(), 4, time.Second, try, discard) {
			got += fmt.Sprintf("%d after %v: %v; ", i, time.Since(start), err)
			if err == nil {
				break
			}
		}
		if want := "1 after 1s: refused; 2 after 1s: <nil>; 0 is discarded"; got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	})
}
