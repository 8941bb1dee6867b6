package sharedfeed

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"testing"
	"testing/synctest"

	"dht/nodes/feed"
)

// subscription stands for one to the change feed. The test calls its handler.
type subscription struct {
	feed.Handler
	err      error
	isClosed bool
}

func (s *subscription) Err() error { return s.err }
func (s *subscription) Close()     { s.isClosed = true }

// watch records what its handler is told.
type watch struct {
	sub   *subscription
	leave func()
	err   error
	lacks bool
	heard []string
}

func open(h feed.Handler) (*subscription, error) { return &subscription{Handler: h}, nil }

func (w *watch) join(ctx context.Context, s *Set[*subscription], prefix string,
	open func(feed.Handler) (*subscription, error)) *watch {
	h := feed.Handler{
		Change: func(c feed.Change) { w.heard = append(w.heard, string(c.Key)) },
		Behind: func(l feed.Loss) { w.heard = append(w.heard, fmt.Sprint(l.Why, " beside ", l.Others)) },
		Lacks:  func(*feed.Change) bool { return w.lacks },
	}
	w.sub, w.leave, w.err = s.Join(ctx, Keys{Prefix: prefix}, h, open)
	return w
}

func (w *watch) want(t *testing.T, heard ...string) {
	t.Helper()
	if !slices.Equal(w.heard, heard) {
		t.Errorf("the watch has heard %q, want %q", w.heard, heard)
	}
}

func change(key string) (c feed.Change) {
	c.Key = []byte(key)
	return c
}

func TestJoin_SharesUntilTheLastLeaves(t *testing.T) {
	var s Set[*subscription]
	first := new(watch).join(t.Context(), &s, "a/", open)
	first.sub.Change(change("a/1"))
	second := new(watch).join(t.Context(), &s, "a/", open)
	other := new(watch).join(t.Context(), &s, "b/", open)
	if second.sub != first.sub || other.sub == first.sub {
		t.Fatal("the subscriptions are not shared by prefix")
	}

	first.sub.Change(change("a/2"))
	first.leave()
	first.sub.Change(change("a/3"))
	first.want(t, "a/1", "a/2")
	second.want(t, "a/2", "a/3")
	if first.sub.isClosed {
		t.Error("the subscription was closed while it had a watch")
	}

	third := new(watch).join(t.Context(), &s, "a/", open)
	if third.sub != first.sub {
		t.Error("the subscription cannot be joined after its first watch has left")
	}

	second.leave()
	third.leave()
	if next := new(watch).join(t.Context(), &s, "a/", open); !first.sub.isClosed || next.sub == first.sub {
		t.Error("the subscription has outlived its last watch")
	}
}

func TestJoin_Losses(t *testing.T) {
	var s Set[*subscription]
	first := new(watch).join(t.Context(), &s, "", open)
	first.sub.Behind(feed.Loss{Why: "cut off", Ongoing: true, Others: 10})
	during := new(watch).join(t.Context(), &s, "", open)
	first.sub.Behind(feed.Loss{Why: "back"})
	after := new(watch).join(t.Context(), &s, "", open)

	first.want(t, "cut off beside 10", "back beside 1")
	during.want(t, "cut off beside 11", "back beside 1")
	after.want(t)
}

func TestJoin_NewsToAnyWatch(t *testing.T) {
	var s Set[*subscription]
	sub := new(watch).join(t.Context(), &s, "", open).sub
	if sub.Lacks(new(feed.Change)) {
		t.Error("a change that no watch lacks is news")
	}

	(&watch{lacks: true}).join(t.Context(), &s, "", open)
	if !sub.Lacks(new(feed.Change)) {
		t.Error("a change that one watch lacks is no news")
	}
}

func TestJoin_ReplacesAnEndedSubscription(t *testing.T) {
	var s Set[*subscription]
	first := new(watch).join(t.Context(), &s, "", open)
	first.sub.err = errors.New("ended")

	second := new(watch).join(t.Context(), &s, "", open)
	first.leave()
	third := new(watch).join(t.Context(), &s, "", open)
	if second.sub == first.sub || third.sub != second.sub {
		t.Error("later watches do not share a new subscription")
	}
}

// A watch waits for the subscription that another is opening. It shares a failure, but not that watch's own end.
func TestJoin_WhileAnotherOpens(t *testing.T) {
	errOpen := errors.New("cannot subscribe")
	for _, tt := range []struct {
		name         string
		cancelsFirst bool
		result, want error
	}{
		{"success", false, nil, nil},
		{"failure", false, errOpen, errOpen},
		{"the first has ended", true, context.Canceled, nil},
	} {
		synctest.Test(t, func(t *testing.T) {
			var s Set[*subscription]
			var first, second watch
			ctx, cancel := context.WithCancel(t.Context())
			defer cancel()
			proceed := make(chan struct{})
			go first.join(ctx, &s, "", func(h feed.Handler) (*subscription, error) {
				<-proceed
				if tt.result != nil {
					return nil, tt.result
				}
				return open(h)
			})
			synctest.Wait()
			go second.join(t.Context(), &s, "", open)
			synctest.Wait()

			if tt.cancelsFirst {
				cancel()
			}
			close(proceed)
			synctest.Wait()

			if !errors.Is(second.err, tt.want) || tt.result == nil && second.sub != first.sub {
				t.Errorf("%s: the second watch has got %p, %v; the first %p", tt.name, second.sub, second.err, first.sub)
			}
			if tt.want != nil && len(s.feeds) > 0 {
				t.Errorf("%s: the subscription is still listed", tt.name)
			}
		})
	}
}
