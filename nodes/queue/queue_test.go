package queue

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"dht/events"
	"dht/nodes/coordinator"
	"dht/nodes/delegate"
	"dht/nodes/nodetest"
)

// staticSource has keys that never change. Only the prefix full/ has a job.
type staticSource struct{}

func (staticSource) Watch(ctx context.Context, _ []byte) (iter.Seq2[Change, error], error) {
	return func(func(Change, error) bool) { <-ctx.Done() }, nil
}

func (staticSource) Scan(_ context.Context, prefix []byte) iter.Seq2[Change, error] {
	return func(yield func(Change, error) bool) {
		if string(prefix) == "full/" {
			yield(Change{Key: []byte("full/1"), Value: []byte(`{"due":0}`)}, nil)
		}
	}
}

// withServer calls test with the server of android, which owns all prefixes of these tests. It runs in virtual time.
func withServer(t *testing.T, test func(*testing.T, *Server)) {
	synctest.Test(t, func(t *testing.T) {
		node := nodetest.NewCluster(t, nodetest.Three(1, 1)).Nodes["android"]
		c := coordinator.New(coordinator.Options{Context: t.Context(), Node: node})
		s := NewServer(&delegate.Delegator{Coordinator: c}, staticSource{})
		defer s.Close()
		test(t, s)
	})
}

func (s *Server) hasHome(prefix string) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.homes[prefix] != nil
}

// A home without workers ends, unless the operator must learn of its jobs.
func TestServer_EndsAnIdleHome(t *testing.T) {
	withServer(t, func(t *testing.T, s *Server) {
		for _, prefix := range []string{"empty/", "full/", "used/"} {
			if _, err := s.answer(question{Prefix: []byte(prefix), OnlyReport: true}); err != nil {
				t.Fatal(err)
			}
		}

		time.Sleep(homeLasts / 2) // in virtual time
		_, _ = s.answer(question{Prefix: []byte("used/")})
		time.Sleep(homeLasts * 3 / 4)

		queues := s.Queues()
		if len(queues) != 2 || queues[0].Prefix != "full/" || queues[0].Due != 1 || queues[1].Prefix != "used/" {
			t.Errorf("got %+v, want full/ with its job, and used/", queues)
		}
		if s.hasHome("empty/") {
			t.Error("the idle home is still in memory")
		}
	})
}

// A further queue replaces the one that has been idle for longest, but none with a waiting worker.
func TestServer_LimitsHomes(t *testing.T) {
	withServer(t, func(t *testing.T, s *Server) {
		var workers sync.WaitGroup
		defer workers.Wait()
		wait := func(prefix string) {
			workers.Go(func() {
				if _, err := s.answer(question{Prefix: []byte(prefix), Wait: time.Minute}); err != nil {
					t.Errorf("%s: %v", prefix, err)
				}
			})
			synctest.Wait()
		}

		for i := range maxHomes - 2 {
			wait(fmt.Sprint("q", i, "/"))
		}
		for _, prefix := range []string{"older/", "newer/"} {
			_, _ = s.answer(question{Prefix: []byte(prefix)})
			time.Sleep(time.Second) // in virtual time
		}

		wait("first/")
		if s.hasHome("older/") || !s.hasHome("newer/") {
			t.Error("the new queue has not replaced the one that was idle for longest")
		}
		wait("second/")
		if _, err := s.answer(question{Prefix: []byte("third/")}); !errors.Is(err, events.ErrBusy) {
			t.Errorf("beyond the limit: got %v, want ErrBusy", err)
		}
	})
}
