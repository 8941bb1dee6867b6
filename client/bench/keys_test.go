package bench

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
)

// slowStore is a store whose first puts time out.
type slowStore struct {
	Store
	timeouts atomic.Int64 // remaining puts that time out
}

func (s *slowStore) Put(context.Context, []byte, []byte) error {
	if s.timeouts.Add(-1) >= 0 {
		return wrapJetStream(context.DeadlineExceeded)
	}
	return nil
}

// Fill retries puts that time out, but only a limited number of times.
func TestKeys_FillWaits(t *testing.T) {
	for timeouts, want := range map[int64]error{maxTries - 1: nil, 1000: context.DeadlineExceeded} {
		s := &slowStore{}
		s.timeouts.Store(timeouts)
		if err := NewKeys(3, 10).Fill(t.Context(), s, func() {}); !errors.Is(err, want) {
			t.Errorf("with %d timeouts: got %v", timeouts, err)
		}
	}
}

func TestKeys_CanceledFillFails(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()

	if err := NewKeys(4*setupConcurrency, 10).Fill(ctx, &slowStore{}, cancel); !errors.Is(err, context.Canceled) {
		t.Errorf("got %v, want the cancellation", err)
	}
}
