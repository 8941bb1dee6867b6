package moment

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"iter"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"dht/events"
)

// script is a source whose checks report the listed keys, and in whose past each key has a long value.
type script struct {
	checks  [][]string
	failure error // of a check beyond those
	closed  atomic.Int32
}

func valueOf(key []byte) []byte { return bytes.Repeat(key, 700_000) }

func (s *script) Touched(visit func(key []byte)) error {
	time.Sleep(time.Minute) // in virtual time; much longer than any request may take
	if len(s.checks) == 0 {
		return s.failure
	}
	for _, key := range s.checks[0] {
		visit([]byte(key))
	}
	s.checks = s.checks[1:]
	return nil
}

func (s *script) Past(keys [][]byte) iter.Seq2[events.Record, error] {
	return func(yield func(events.Record, error) bool) {
		for _, key := range keys {
			if !yield(events.Record{Key: key, Value: valueOf(key), Expires: 7}, nil) {
				return
			}
		}
		if s.failure != nil {
			yield(events.Record{}, s.failure)
		}
	}
}

func (s *script) Close() { s.closed.Add(1) }

// withServer runs test in virtual time. Each of its requests is delivered twice.
func withServer(t *testing.T, source *script, test func(t *testing.T, s *Server, open func() (Source, error))) {
	synctest.Test(t, func(t *testing.T) {
		s := NewServer(func(context.Context, []byte) (Source, error) { return source, nil })
		defer s.Close()

		const maxBytes = 100_000
		send := func(_ context.Context, body []byte) ([]byte, error) {
			_, _ = s.Serve(nil, body)
			part, err := s.Serve(nil, body)
			if len(part) > maxBytes {
				t.Errorf("a reply has %d bytes", len(part))
			}
			return part, err
		}
		test(t, s, func() (Source, error) { return Open(t.Context(), send, maxBytes) })
	})
}

func mustOpen(t *testing.T, open func() (Source, error)) Source {
	t.Helper()
	source, err := open()
	if err != nil {
		t.Fatal(err)
	}
	return source
}

func touched(source Source) (string, error) {
	var keys []string
	err := source.Touched(func(key []byte) { keys = append(keys, string(key)) })
	return strings.Join(keys, " "), err
}

func TestSession(t *testing.T) {
	for _, failure := range []error{nil, errors.New("c is uncertain")} {
		local := &script{checks: [][]string{{"a", "b", "a"}, {}, {"b", "c"}}, failure: failure}
		withServer(t, local, func(t *testing.T, _ *Server, open func() (Source, error)) {
			source := mustOpen(t, open)
			for _, want := range []string{"a b", "", "c"} {
				if got, err := touched(source); got != want || err != nil {
					t.Errorf("touched: got %q, %v; want %q", got, err, want)
				}
			}

			var keys string
			var last error
			for r, err := range source.Past(nil) {
				if last = err; err == nil && (!bytes.Equal(r.Value, valueOf(r.Key)) || r.Expires != 7) {
					t.Errorf("%s has %d bytes, and expires at %d", r.Key, len(r.Value), r.Expires)
				}
				keys += string(r.Key)
			}
			if keys != "abc" || fmt.Sprint(last) != fmt.Sprint(failure) {
				t.Errorf("the past has %q, and ends with %v; want abc and %v", keys, last, failure)
			}
		})
	}
}

func TestSession_FailedCheck(t *testing.T) {
	var many []string
	for i := range maxTouchedBytes / 2000 {
		many = append(many, fmt.Sprintf("%01000d", i))
	}

	for want, local := range map[string]*script{
		"mac is down":   {failure: errors.New("mac is down")},
		"too many keys": {checks: [][]string{many}},
	} {
		withServer(t, local, func(t *testing.T, _ *Server, open func() (Source, error)) {
			if _, err := touched(mustOpen(t, open)); err == nil || !strings.Contains(err.Error(), want) {
				t.Errorf("got %v, want %q", err, want)
			}
		})
	}
}

func TestServer_LimitsSessions(t *testing.T) {
	local := &script{}
	withServer(t, local, func(t *testing.T, _ *Server, open func() (Source, error)) {
		first := mustOpen(t, open)
		second := mustOpen(t, open)
		for range maxSessions - 2 {
			mustOpen(t, open)
		}
		if _, err := open(); !errors.Is(err, events.ErrBusy) {
			t.Errorf("one more session: got %v, want ErrBusy", err)
		}

		first.Close()
		synctest.Wait()
		active := mustOpen(t, open)

		// A session that has expired must not start again, because it would miss the writes in between.
		for range 2 * maxIdle / time.Minute {
			if _, err := touched(active); err != nil {
				t.Fatal(err)
			}
		}
		if _, err := touched(second); !errors.Is(err, events.ErrRefused) || local.closed.Load() != maxSessions {
			t.Errorf("after a pause: got %v and %d closed sources, want ErrRefused and %d", err, local.closed.Load(), maxSessions)
		}
	})
}

// A session belongs to its prefix, by which each request is authorized.
func TestServer_SeparatesPrefixes(t *testing.T) {
	withServer(t, &script{}, func(t *testing.T, s *Server, _ func() (Source, error)) {
		_, _ = s.Serve([]byte("bob/"), []byte(`{"session":"1"}`))
		synctest.Wait()

		next := []byte(`{"session":"1","offset":1,"max_bytes":1}`)
		if part, err := s.Serve([]byte("alice/"), next); err == nil {
			t.Errorf("another prefix gets %q", part)
		}
		if part, err := s.Serve([]byte("bob/"), next); err != nil || len(part) != 1 {
			t.Errorf("the session's prefix gets %q, %v", part, err)
		}

		for _, bad := range []string{`{"session":"1"}`, `{"session":"1","offset":9999}`, `[`} {
			if _, err := s.Serve([]byte("bob/"), []byte(bad)); !errors.Is(err, events.ErrBadRequest) {
				t.Errorf("%s: got %v, want ErrBadRequest", bad, err)
			}
		}
	})
}
