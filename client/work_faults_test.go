package client_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"dht/client"
	"dht/events"
	"dht/nodes/nodetest/needs"
)

// lossy is a transport that delivers all messages, but loses some replies.
type lossy struct {
	client.Transport
	loses func(op events.Op, text []byte) bool
}

func (l lossy) Ask(ctx context.Context, to string, m client.Message, take func([]byte) bool) (int, error) {
	var text []byte
	encode := m.Text
	m.Text = func() []byte {
		text = encode()
		return text
	}
	return l.Transport.Ask(ctx, to, m, func(reply []byte) bool { return l.loses(m.Op, text) || take(reply) })
}

// clientThatLoses returns a client that loses the reply to the nth message with op that contains text. lost reports
// whether it has.
func (c *cluster) clientThatLoses(n int64, op events.Op, text string) (cl *client.Client, lost func() bool) {
	var seen atomic.Int64
	loses := func(sentOp events.Op, sent []byte) bool {
		return sentOp == op && bytes.Contains(sent, []byte(text)) && seen.Add(1) == n
	}
	cl = newClient(c.t, lossy{client.TransportOf(c.client()), loses}, client.Options{Route: client.RouteAddressed})
	return cl, func() bool { return seen.Load() >= n }
}

// Whichever reply is lost, the job's entries are applied once, and the worker reports no failure.
func TestWork_ReplyIsLost(t *testing.T) {
	needs.Time(t)
	t.Parallel()
	c := newCluster(t, example(1, 1))
	observer := c.client()

	for i, tt := range []struct {
		name, text string
		op         events.Op
		lease      time.Duration
		tries      int64
	}{
		{"of the take", "lease", events.OpTake, 6 * time.Second, 2},
		{"of an extension", `"tries":1`, events.OpUpdate, 9 * time.Second, 1},
		{"of the commit", "effects", events.OpUpdate, time.Hour, 1},
	} {
		c.put(observer, "mail/1", `{"due":0}`)
		cl, lost := c.clientThatLoses(1, tt.op, tt.text)
		tries := make(chan int64, 10)
		failures, stop := startWorker(t, cl, client.WorkOptions{Lease: tt.lease},
			func(_ context.Context, j client.Job) ([]client.Entry, error) {
				if tt.text != "effects" {
					needs.Until(t, "the reply is lost", lost)
				}
				tries <- j.Tries
				return []client.Entry{client.AddEntry([]byte("effects"), 1)}, nil
			})
		got := receive(t, tries)
		stop()

		effects := c.get(observer, "effects")
		if got != tt.tries || effects != fmt.Sprint(i+1) || len(failures) > 0 || !lost() {
			t.Errorf("without the reply %s: try %d, %s effects in all, and %d failures; want try %d, and %d effects",
				tt.name, got, effects, len(failures), tt.tries, i+1)
		}
	}
}

// fullDisk is a transport on which the first take and the first delete are refused for a full disk.
type fullDisk struct {
	client.Transport
	hasRefused *sync.Map // by op
}

func (f fullDisk) Ask(ctx context.Context, to string, m client.Message, take func([]byte) bool) (int, error) {
	if m.Op == events.OpTake || m.Op == events.OpUpdate {
		if _, hasRefused := f.hasRefused.LoadOrStore(m.Op, true); !hasRefused {
			return 0, events.ErrReadOnly
		}
	}
	return f.Transport.Ask(ctx, to, m, take)
}

// The handler returns no entries, so the job is finished by a plain delete. It stores the second job anew.
func TestWork_OutlastsAFullDisk(t *testing.T) {
	t.Parallel()
	c := newCluster(t, example(1, 1))
	observer := c.client()
	c.put(observer, "mail/1", `{"due":0}`)
	c.put(observer, "mail/2", `{"due":0}`)

	bus := fullDisk{client.TransportOf(c.client()), new(sync.Map)}
	cl := newClient(t, bus, client.Options{Route: client.RouteAddressed})
	handle := func(ctx context.Context, j client.Job) ([]client.Entry, error) {
		if string(j.Key) != "mail/2" {
			return nil, nil
		}
		_, err := observer.Put(ctx, j.Key, []byte("withdrawn"))
		return nil, err
	}
	failures, stop := startWorker(t, cl, client.WorkOptions{}, handle)
	failure := receive(t, failures)
	stop()

	_, err := observer.Get(t.Context(), []byte("mail/1"))
	if !errors.Is(err, events.ErrNotFound) {
		t.Errorf("the first job: got %v, want ErrNotFound", err)
	}
	if got := c.get(observer, "mail/2"); !errors.Is(failure, client.ErrLeaseLost) || got != "withdrawn" {
		t.Errorf("the second job: got %v and %s, want ErrLeaseLost, and no delete", failure, got)
	}
}

// The condition of another key is a failure of the job, not of its lease.
func TestWork_ConditionOfAnEntryFails(t *testing.T) {
	t.Parallel()
	c := newCluster(t, example(1, 1))
	cl := c.client()
	c.put(cl, "mail/1", `{"due":0}`)

	failures, _ := startWorker(t, cl, client.WorkOptions{}, func(context.Context, client.Job) ([]client.Entry, error) {
		return []client.Entry{client.CheckEntry([]byte("absent"), client.IfPresent())}, nil
	})
	e := receive(t, failures)
	if !errors.Is(e, events.ErrConditionFailed) || errors.Is(e, client.ErrLeaseLost) || e.IsParked {
		t.Errorf("got %v, want a failed condition, and another try", e)
	}
}

// The second entry does not fit in a reply, so the client gets it separately.
func TestLog_ReplyIsLost(t *testing.T) {
	needs.Time(t)
	t.Parallel()
	c := newCluster(t, example(1, 1))
	for _, value := range [][]byte{[]byte("first"), make([]byte, 600_000), []byte("last")} {
		if err := c.client().Commit(t.Context(), client.LogEntry([]byte("audit/"), value)); err != nil {
			t.Fatal(err)
		}
	}

	for _, op := range []events.Op{events.OpRead, events.OpGet} {
		cl, lost := c.clientThatLoses(1, op, "audit/")
		var numbers []int64
		for e, err := range cl.Log(t.Context(), client.Position{Log: "audit/"}) {
			numbers = append(numbers, e.Number)
			if err != nil || e.Number == 3 {
				break
			}
		}
		if !slices.Equal(numbers, []int64{1, 2, 3}) || !lost() {
			t.Errorf("without the reply to a %s: got the entries %v, want 1 to 3", op, numbers)
		}
	}
}

func TestReadLog_OfAnotherKey(t *testing.T) {
	t.Parallel()
	c := newCluster(t, example(1, 1))
	cl := c.client()
	c.put(cl, "audit/", "text")

	var errs []error
	for _, err := range cl.ReadLog(t.Context(), client.Position{Log: "audit/"}) {
		errs = append(errs, err)
	}
	if len(errs) != 1 || !errors.Is(errs[0], events.ErrNotNumber) {
		t.Errorf("got %v, want ErrNotNumber", errs)
	}
}
