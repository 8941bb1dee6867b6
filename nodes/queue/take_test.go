package queue

import (
	"errors"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"dht/events"
)

// store writes a key, and returns an offer of it.
func (s *Server) store(t *testing.T, key, value string) offer {
	t.Helper()
	a, err := s.do(events.OpPut, events.Request{Key: []byte(key), Value: []byte(value)})
	if err != nil {
		t.Fatal(err)
	}
	return offer{Key: []byte(key), Rank: rank{Version: a.Version}}
}

var takeOfQ = Request{Prefix: []byte("q/"), Lease: homeLasts, MaxBytes: 100}

// An offer is only a hint, so the claim checks the key itself.
func TestClaim_OfAWrongOffer(t *testing.T) {
	withServer(t, func(t *testing.T, s *Server) {
		for _, tt := range []struct {
			key, value string
			fails      bool
		}{
			{"q/parked", `{"failed":1}`, false},
			{"q/text", "text", false},
			{"q/later", `{"due":9000000000000}`, false},
			{"q/large", `{"due":0}` + strings.Repeat("x", 80), true},
			{"other/1", `{"due":0}`, true},
		} {
			o := s.store(t, tt.key, tt.value)
			taken, report, err := s.claim(takeOfQ, o, "")
			after, _ := s.do(events.OpGet, events.Request{Key: o.Key})
			if taken.Key != nil || report == nil || (err != nil) != tt.fails || after.Version != o.Rank.Version {
				t.Errorf("%s: got %+v, the report %+v, and %v; the key is now %s", tt.key, taken, report, err, after.Value)
			}
		}

		taken, report, err := s.claim(takeOfQ, offer{Key: []byte("q/absent")}, "")
		if taken.Key != nil || report == nil || err != nil {
			t.Errorf("an absent key: got %+v, the report %+v, and %v", taken, report, err)
		}
	})
}

// Two homes may offer the same job.
func TestClaim_HasOneWinner(t *testing.T) {
	withServer(t, func(t *testing.T, s *Server) {
		for range 20 {
			o := s.store(t, "q/1", `{"due":0}`)
			var winners atomic.Int64
			var workers sync.WaitGroup
			for range 16 {
				workers.Go(func() {
					if taken, _, _ := s.claim(takeOfQ, o, ""); taken.Key != nil {
						winners.Add(1)
					}
				})
			}
			workers.Wait()

			if winners.Load() != 1 {
				t.Fatalf("%d workers have the job", winners.Load())
			}
		}
	})
}

// The user loses the right to the prefix while the take waits.
func TestTake_IsRefusedBeforeItsClaim(t *testing.T) {
	withServer(t, func(t *testing.T, s *Server) {
		o := s.store(t, "full/1", `{"due":0}`)
		r := Request{Prefix: []byte("full/"), Lease: homeLasts, MaxBytes: 100}
		r.Admit = func() (events.Author, error) { return "", events.ErrPermission }

		taken, err := s.Take(r)
		after, _ := s.do(events.OpGet, events.Request{Key: o.Key})
		if taken.Key != nil || !errors.Is(err, events.ErrPermission) || after.Version != o.Rank.Version {
			t.Errorf("got %+v, %v, and the job %s; want ErrPermission, and no lease", taken, err, after.Value)
		}
	})
}
