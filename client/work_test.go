package client_test

import (
	"context"
	"errors"
	"fmt"
	"regexp"
	"sync"
	"testing"
	"time"

	"dht/client"
	"dht/events"
	"dht/nodes/nodetest/needs"
)

// startWorker runs a worker on mail/ until the test ends, or until stop, which waits for it.
func startWorker(t *testing.T, cl *client.Client, o client.WorkOptions,
	handle func(context.Context, client.Job) ([]client.Entry, error)) (failures <-chan *client.JobError, stop func()) {
	failed := make(chan *client.JobError, 100)
	o.OnError = func(err error) {
		if e, ok := errors.AsType[*client.JobError](err); ok {
			failed <- e
		}
	}

	ctx, cancel := context.WithCancel(t.Context())
	var working sync.WaitGroup
	working.Go(func() {
		if err := cl.Work(ctx, []byte("mail/"), o, handle); err != nil {
			t.Error(err)
		}
	})
	stop = func() {
		cancel()
		working.Wait()
	}
	t.Cleanup(stop)
	return failed, stop
}

func receive[T any](t *testing.T, from <-chan T) (v T) {
	t.Helper()
	select {
	case v = <-from:
	case <-time.After(needs.Patience):
		t.Fatal("nothing has arrived")
	}
	return v
}

func TestWork_ByEachRoute(t *testing.T) {
	needs.Time(t)
	t.Parallel()
	c := newClusterWithTCP(t, example(1, 3))
	total := 0
	for route, cl := range c.clientsByRoute() {
		const jobs = 5
		for i := range jobs {
			c.put(cl, fmt.Sprint("mail/\xff", i), fmt.Sprintf(`{"due":0}%d`, i))
		}
		_, stop := startWorker(t, cl, client.WorkOptions{}, func(_ context.Context, j client.Job) ([]client.Entry, error) {
			return []client.Entry{client.AddEntry([]byte("sent"), 1), client.LogEntry([]byte("audit/"), j.Key)}, nil
		})

		seen := map[string]bool{}
		for e, err := range cl.Log(t.Context(), client.Position{Log: "audit/", After: new(int64(total))}) {
			total++
			if err != nil || e.Number != int64(total) || seen[string(e.Value)] || time.Since(e.Time).Abs() > time.Hour {
				t.Fatalf("%s: got %+v, %v; want entry %d", route, e, err, total)
			}
			seen[string(e.Value)] = true
			if len(seen) == jobs {
				break
			}
		}
		stop()

		if _, err := cl.Get(t.Context(), []byte("mail/\xff0")); !errors.Is(err, events.ErrNotFound) {
			t.Errorf("%s: a finished job: got %v, want ErrNotFound", route, err)
		}
		if sent := c.get(cl, "sent"); sent != fmt.Sprint(total) {
			t.Errorf("%s: %s jobs were finished, want %d", route, sent, total)
		}
	}
}

func TestWork_RetriesAndParks(t *testing.T) {
	needs.Time(t)
	t.Parallel()
	c := newCluster(t, example(1, 1))
	cl := c.client()
	c.put(cl, "mail/fails", `{"due":0,"to":"ann"}raw`, client.TTL(time.Hour))
	c.put(cl, "mail/kills", `{"due":0,"tries":2}`)

	var tried []time.Time
	failures, stop := startWorker(t, cl, client.WorkOptions{Tries: 2, Lease: time.Hour},
		func(_ context.Context, j client.Job) ([]client.Entry, error) {
			tried = append(tried, time.Now())
			entries := []client.Entry{client.PutEntry([]byte("effect"), nil)}
			if j.Tries == 1 {
				return entries, errors.New("no mail today")
			}
			return append(entries, client.CheckEntry([]byte("absent"), client.IfPresent())), nil
		})

	parked := map[string]int64{}
	for range 3 {
		if e := receive(t, failures); e.IsParked {
			parked[string(e.Job.Key)] = e.Job.Tries
		}
	}
	stop()

	if len(tried) != 2 || tried[1].Sub(tried[0]) < 900*time.Millisecond || parked["mail/fails"] != 2 || len(parked) != 2 {
		t.Errorf("tried at %v, and parked %v; want two tries of one job, a second apart, and both jobs parked", tried, parked)
	}
	r, err := cl.Get(t.Context(), []byte("mail/fails"))
	if !regexp.MustCompile(`^{"failed":\d{13},"tries":2,"to":"ann"}raw$`).Match(r.Value) || r.Expires == 0 {
		t.Errorf("got %s, %v, which expires at %d; want a parked job with its TTL", r.Value, err, r.Expires)
	}
	if _, err := cl.Get(t.Context(), []byte("effect")); !errors.Is(err, events.ErrNotFound) {
		t.Errorf("the entries of a failed try: got %v, want ErrNotFound", err)
	}
}

// The job outlasts its lease, and the worker's context. It then replaces itself.
func TestWork_ExtendsTheLease(t *testing.T) {
	needs.Time(t)
	t.Parallel()
	c := newCluster(t, example(1, 1))
	cl := c.client()
	c.put(cl, "mail/1", `{"due":0}`)

	const lease = 4 * time.Second
	ctx, cancel := context.WithCancel(t.Context())
	o := client.WorkOptions{Lease: lease, OnError: func(err error) { t.Error(err) }}
	err := cl.Work(ctx, []byte("mail/"), o, func(ctx context.Context, j client.Job) ([]client.Entry, error) {
		cancel()
		rival, stop := context.WithTimeout(ctx, lease+time.Second)
		defer stop()
		if again, err := cl.Take(rival, []byte("mail/"), 0); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("a second worker: got %+v, %v; want no job", again, err)
		}
		return []client.Entry{client.PutEntry(j.Key, []byte("next"))}, nil
	})

	if got := c.get(cl, "mail/1"); err != nil || got != "next" {
		t.Errorf("got %s, %v; want the handler's value", got, err)
	}
}

func TestWork_LosesTheLease(t *testing.T) {
	needs.Time(t)
	t.Parallel()
	c := newCluster(t, example(1, 1))
	cl := c.client()

	for name, lease := range map[string]time.Duration{"at an extension": 3 * time.Second, "at the commit": time.Hour} {
		c.put(cl, "mail/1", `{"due":0}`)
		failures, stop := startWorker(t, cl, client.WorkOptions{Lease: lease},
			func(ctx context.Context, j client.Job) ([]client.Entry, error) {
				_, err := cl.Put(ctx, j.Key, []byte("withdrawn"))
				if lease < time.Hour {
					<-ctx.Done()
				}
				return []client.Entry{client.PutEntry([]byte("effect"), nil)}, err
			})
		failure := receive(t, failures)
		stop()

		_, err := cl.Get(t.Context(), []byte("effect"))
		got := c.get(cl, "mail/1")
		if !errors.Is(failure, client.ErrLeaseLost) || got != "withdrawn" || !errors.Is(err, events.ErrNotFound) {
			t.Errorf("%s: got %v, the job %s, and the effect %v; want ErrLeaseLost, and no write", name, failure, got, err)
		}
	}
}

func TestWork_AfterAnUnknownExtension(t *testing.T) {
	needs.Time(t)
	t.Parallel()
	c := newCluster(t, example(1, 1))
	cl := c.client()

	const extended = `{"due":4000000000000,"tries":1}`
	for _, tt := range []struct {
		name, stored string
		want         error
		effects      string // so far
	}{
		{"it was not applied", "", nil, "1"},
		{"it was applied", extended, nil, "2"},
		{"another worker has the job", `{"due":4000000000000,"tries":2}`, client.ErrLeaseLost, "2"},
	} {
		c.put(cl, "mail/1", `{"due":0}`)
		j, err := cl.Take(t.Context(), []byte("mail/"), time.Hour)
		if err != nil {
			t.Fatal(err)
		}
		if tt.stored != "" {
			c.put(cl, "mail/1", tt.stored)
		}

		err = client.FinishAfterUnknownWrite(t.Context(), cl, j, []byte(extended), client.AddEntry([]byte("effects"), 1))
		if effects := c.get(cl, "effects"); !errors.Is(err, tt.want) || effects != tt.effects {
			t.Errorf("%s: got %v and %s effects, want %v and %s", tt.name, err, effects, tt.want, tt.effects)
		}
	}
}

func TestWork_EndsIfItCanNeverTakeAJob(t *testing.T) {
	t.Parallel()
	cl := newCluster(t, example(1, 1)).client()
	if err := cl.Work(t.Context(), []byte("mail"), client.WorkOptions{}, nil); !errors.Is(err, events.ErrBadRequest) {
		t.Errorf("got %v, want ErrBadRequest", err)
	}
}
