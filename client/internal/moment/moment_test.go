package moment

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"iter"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"dht/events"
)

// script is a history in which the listed keys are touched, and each key has a long value.
type script struct {
	touched []string
	failure error                     // of Touched and Past
	past    map[string]events.Version // if not nil, the only keys that existed
}

func valueOf(key []byte) []byte { return bytes.Repeat(key[:1], 700_000/len(key)) }

func (script) Begin(context.Context) (time.Time, error) { return time.Now(), nil }

func (s script) Touched(ctx context.Context, _ time.Time, visit func(key []byte)) (time.Time, error) {
	select {
	case <-time.After(time.Minute): // in virtual time; much longer than any request may take
	case <-ctx.Done():
	}
	for _, key := range s.touched {
		visit([]byte(key))
	}
	return time.Now(), s.failure
}

func (s script) Past(_ context.Context, at time.Time, keys [][]byte) iter.Seq2[events.Record, error] {
	return func(yield func(events.Record, error) bool) {
		if len(keys) == 0 { // as in the real history
			keys = [][]byte{[]byte("any key")}
		}
		for _, key := range keys {
			version, exists := s.past[string(key)]
			r := events.Record{Key: key, Value: valueOf(key), Version: version, Expires: at.UnixMilli()}
			if (exists || s.past == nil) && !yield(r, nil) {
				return
			}
		}
		if s.failure != nil {
			yield(events.Record{}, s.failure)
		}
	}
}

const maxReply = 100_000

// node is a server whose requests are each delivered twice.
type node struct {
	*Server
	t      *testing.T
	isDown bool
}

func newNode(t *testing.T, h History) *node {
	n := &node{Server: NewServer(func(context.Context, []byte) (History, error) { return h, nil }), t: t}
	t.Cleanup(n.Close)
	return n
}

func (n *node) send(_ context.Context, body []byte) ([]byte, error) {
	if n.isDown {
		return nil, events.ErrOwnerOffline
	}
	_, _ = n.Serve(nil, body)
	part, err := n.Serve(nil, body)
	if len(part) > maxReply || len(body) > maxReply {
		n.t.Errorf("a request has %d bytes, and its reply %d", len(body), len(part))
	}
	return part, err
}

func begin(t *testing.T, nodes ...*node) (*Remote, time.Time) {
	t.Helper()
	r := &Remote{MaxBytes: maxReply}
	for _, n := range nodes {
		r.Nodes = append(r.Nodes, n.send)
	}
	begun, err := r.Begin(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	return r, begun
}

func touched(t *testing.T, r *Remote, since time.Time) (string, time.Time, error) {
	var keys []string
	now, err := r.Touched(t.Context(), since, func(key []byte) { keys = append(keys, string(key)) })
	return strings.Join(keys, " "), now, err
}

// readPast returns the number of records, and the last error. It calls meanwhile after each record.
func readPast(t *testing.T, r *Remote, at time.Time, keys [][]byte, meanwhile func()) (n int, last error) {
	for record, err := range r.Past(t.Context(), at, keys) {
		if err != nil {
			return n, err
		}
		if !bytes.Equal(record.Value, valueOf(record.Key)) || record.Expires != at.UnixMilli() {
			t.Errorf("%.9s has %d bytes, and is of the time %d", record.Key, len(record.Value), record.Expires)
		}
		n++
		meanwhile()
	}
	return n, nil
}

func longKeys(n int) (keys [][]byte) {
	for i := range n {
		keys = append(keys, fmt.Appendf(nil, "%01000d", i))
	}
	return keys
}

func TestRemote(t *testing.T) {
	for _, failure := range []error{nil, errors.New("mac is down")} {
		synctest.Test(t, func(t *testing.T) {
			n := newNode(t, script{touched: []string{"a", "b", "a"}, failure: failure})
			r, begun := begin(t, n)
			keys, now, err := touched(t, r, begun)
			if keys != "a b" || fmt.Sprint(err) != fmt.Sprint(failure) || (err == nil && now.Sub(begun) < time.Minute) {
				t.Errorf("touched: got %q until %v, and %v; want a b and %v", keys, now.Sub(begun), err, failure)
			}

			r, begun = begin(t, n)
			wanted := append(longKeys(500), []byte("a"), []byte("b"))
			got, err := readPast(t, r, begun, wanted, func() {})
			if got != len(wanted) || fmt.Sprint(err) != fmt.Sprint(failure) {
				t.Errorf("the past has %d keys, and ends with %v; want %d and %v", got, err, len(wanted), failure)
			}
			if len(n.jobs) > 0 {
				t.Errorf("%d jobs are left", len(n.jobs))
			}
		})
	}
}

func TestRemote_OutlastsANode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := script{touched: []string{"a"}}
		first, second := newNode(t, h), newNode(t, h)
		r, begun := begin(t, first, second)
		_, now, _ := touched(t, r, begun)

		got, err := readPast(t, r, now, bytes.Fields([]byte("a b c")), func() { first.isDown = true })
		if got != 3 || err != nil {
			t.Errorf("got %d records and %v, want 3", got, err)
		}
		second.isDown = true
		if _, _, err := touched(t, r, now); !errors.Is(err, events.ErrOwnerOffline) {
			t.Errorf("without both nodes: got %v, want ErrOwnerOffline", err)
		}

		begin(t, first, second, newNode(t, h))
		if _, err := (&Remote{Nodes: []Send{first.send}}).Begin(t.Context()); !errors.Is(err, events.ErrOwnerOffline) {
			t.Errorf("a start without a node: got %v, want ErrOwnerOffline", err)
		}
	})
}

// The first node fails after it has sent a. The second has decided otherwise about a transaction on that key.
func TestRemote_CombinesNoTwoStates(t *testing.T) {
	before := map[string]events.Version{"a": {1}, "b": {1}, "c": {1}}
	for name, after := range map[string]map[string]events.Version{
		"a is changed":     {"a": {2}, "b": {2}, "c": {1}},
		"a is deleted":     {"b": {1}, "c": {1}},
		"all are deleted":  {},
		"a key is created": {"0": {2}, "a": {1}, "b": {2}, "c": {1}},
	} {
		synctest.Test(t, func(t *testing.T) {
			first := newNode(t, script{past: before})
			r, begun := begin(t, first, newNode(t, script{past: after}))

			got, err := readPast(t, r, begun, bytes.Fields([]byte("0 a b c")), func() { first.isDown = true })
			if got != 1 || !errors.Is(err, events.ErrOwnerOffline) {
				t.Errorf("%s: got %d records and %v, want 1 and the failure of the first node", name, got, err)
			}
		})
	}
}

// Jobs that run at the same time keep apart, and one without keys reads none.
func TestRemote_ConcurrentJobs(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newNode(t, script{})
		r, begun := begin(t, n)
		other, _ := begin(t, n)
		got, err := readPast(t, r, begun.Add(time.Minute), bytes.Fields([]byte("a b c")), func() {
			if got, err := readPast(t, other, begun.Add(time.Hour), nil, func() {}); got != 0 || err != nil {
				t.Errorf("without keys: got %d records and %v", got, err)
			}
		})
		if got != 3 || err != nil {
			t.Errorf("got %d records and %v, want 3", got, err)
		}
	})
}

func TestServer_LimitsKeys(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, begun := begin(t, newNode(t, script{}))
		if _, err := readPast(t, r, begun, longKeys(maxKeyBytes/1000), func() {}); !errors.Is(err, events.ErrTooLarge) {
			t.Errorf("got %v, want ErrTooLarge", err)
		}
	})
}

// The jobs of clients that have died give way to others.
func TestServer_LimitsJobs(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newNode(t, script{})
		start := func(job int) error {
			_, err := n.Serve(nil, fmt.Appendf(nil, `{"job":"%d","step":"begin"}`, job))
			return err
		}
		for i := range maxJobs {
			_ = start(i)
		}
		if err := start(maxJobs); !errors.Is(err, events.ErrBusy) {
			t.Errorf("one more job: got %v, want ErrBusy", err)
		}

		time.Sleep(minIdle) // in virtual time
		begin(t, n)
		time.Sleep(maxIdle)
		synctest.Wait()
		if len(n.jobs) > 0 {
			t.Errorf("%d jobs have not expired", len(n.jobs))
		}
	})
}

func TestServer_Refusals(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newNode(t, script{})
		const begun = 1_000_000
		own := n.issue("bob/", begun)
		earlier := ticket{begun - 1, own.Signature}
		day := maxTicketAge.Milliseconds()

		serve := func(prefix string, r request) error {
			body, _ := json.Marshal(r)
			_, err := n.Serve([]byte(prefix), body)
			return err
		}
		if err := serve("bob/", request{Job: "running", Step: stepPast, Ticket: own, Time: begun}); err != nil {
			t.Fatal(err)
		}
		synctest.Wait()

		for name, tt := range map[string]struct {
			prefix string
			r      request
		}{
			"no ticket":               {"bob/", request{Step: stepTouched, Time: 1}},
			"a time before the start": {"bob/", request{Step: stepPast, Ticket: own, Time: begun - 1}},
			"an old ticket":           {"bob/", request{Step: stepPast, Ticket: own, Time: begun + day + 1}},
			"a changed ticket":        {"bob/", request{Step: stepPast, Ticket: earlier, Time: begun}},
			"another prefix":          {"alice/", request{Step: stepPast, Ticket: own, Time: begun}},
			"another node's ticket":   {"bob/", request{Step: stepPast, Ticket: newNode(t, nil).issue("bob/", begun), Time: begun}},
			"the job of another":      {"alice/", request{Job: "running", Step: stepBegin, Offset: 1}},
			"a wrong offset":          {"bob/", request{Job: "running", Offset: 1 << 20}},
			"a job that has expired":  {"bob/", request{Step: stepPast, Ticket: own, Time: begun, FirstKey: 1}},
			"a foreign key": {"bob/", request{Job: "keys", Step: stepPast, Ticket: own, Time: begun,
				Keys: [][]byte{[]byte("alice/k")}}},
		} {
			if serve(tt.prefix, tt.r) == nil {
				t.Errorf("%s is accepted", name)
			}
		}
	})
}
