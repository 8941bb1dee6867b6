package bench

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
)

// slow is a store that does not answer the first puts in time.
type slow struct {
	Store
	late atomic.Int64 // how many more
}

func (s *slow) Put(context.Context, []byte, []byte) error {
	if s.late.Add(-1) >= 0 {
		return wrapJetStream(context.DeadlineExceeded)
	}
	return nil
}

// A store may stand still for a while as it is filled; not for ever.
func TestKeys_FillWaits(t *testing.T) {
	for late, want := range map[int64]error{maxTries - 1: nil, 1000: context.DeadlineExceeded} {
		s := &slow{}
		s.late.Store(late)
		if err := NewKeys(3, 10).Fill(t.Context(), s, func() {}); !errors.Is(err, want) {
			t.Errorf("%d puts were late: %v", late, err)
		}
	}
}
