// Package sharedfeed lets watches of the same keys use one subscription to the change feed, so that the owners send
// each vote once. It is for watches that list their keys after they have joined, and ignore a version that they have.
//
// Such a watch needs all changes that the subscription decides after it has joined, and must know whether the
// subscription is missing changes at that moment. Its listing covers everything before.
package sharedfeed

import (
	"context"
	"slices"
	"sync"

	"dht/nodes/feed"
)

// Keys is what a subscription delivers.
type Keys struct {
	Prefix string
	Exact  bool
	Values int
}

// Subscription is the part of a subscription to the feed that sharing needs.
type Subscription interface {
	Err() error // nil until it has ended
	Close()
}

// Set holds the subscriptions that can be joined. It is safe for concurrent use. The zero value is empty.
type Set[S Subscription] struct {
	mu    sync.Mutex // guards feeds, and the users of each
	feeds map[Keys]*shared[S]
}

// shared is a subscription, with the handlers of its watches.
type shared[S Subscription] struct {
	users int // watches that have joined, or wait for opened

	opened      chan struct{} // closed when the following three are set
	sub         S
	err         error
	wasCanceled bool // the watch that was opening it has ended

	mu       sync.Mutex // guards what follows, and is held while handlers are called
	handlers []*feed.Handler
	lastLoss feed.Loss
}

// Join passes what the subscription for keys learns to h, until leave is called. If there is no such subscription, it
// calls open, which must end soon after ctx. All handlers get the same slices, and must not modify them.
func (s *Set[S]) Join(ctx context.Context, keys Keys, h feed.Handler,
	open func(feed.Handler) (S, error)) (sub S, leave func(), err error) {
	for {
		f, isNew := s.acquire(keys)
		if isNew {
			f.sub, f.err = open(f.handler())
			f.wasCanceled = f.err != nil && ctx.Err() != nil
			close(f.opened)
		}

		select {
		case <-f.opened:
		case <-ctx.Done():
			s.release(keys, f)
			return sub, nil, context.Cause(ctx)
		}

		if f.err == nil {
			f.add(&h)
			return f.sub, func() {
				f.remove(&h)
				s.release(keys, f)
			}, nil
		}

		s.release(keys, f)
		if isNew || !f.wasCanceled {
			return sub, nil, f.err
		}
	}
}

// acquire returns the subscription for keys, and counts a user of it. The caller must open a new one.
func (s *Set[S]) acquire(keys Keys) (f *shared[S], isNew bool) {
	s.mu.Lock()
	defer s.mu.Unlock()

	f = s.feeds[keys]
	isNew = f == nil || f.hasEnded()
	if isNew {
		if s.feeds == nil {
			s.feeds = map[Keys]*shared[S]{}
		}
		f = &shared[S]{opened: make(chan struct{})}
		s.feeds[keys] = f
	}
	f.users++
	return f, isNew
}

// release closes f after its last user. The one that opens f is a user until it has done so.
func (s *Set[S]) release(keys Keys, f *shared[S]) {
	s.mu.Lock()
	f.users--
	isUnused := f.users == 0
	if isUnused && s.feeds[keys] == f {
		delete(s.feeds, keys)
	}
	s.mu.Unlock()

	if isUnused && f.err == nil {
		f.sub.Close()
	}
}

func (f *shared[S]) hasEnded() bool {
	select {
	case <-f.opened:
		return f.err != nil || f.sub.Err() != nil
	default:
		return false
	}
}

// add begins to call h, and first tells it if changes are being missed.
func (f *shared[S]) add(h *feed.Handler) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.handlers = append(f.handlers, h)
	if f.lastLoss.Ongoing {
		h.Behind(f.withSharers(f.lastLoss))
	}
}

func (f *shared[S]) remove(h *feed.Handler) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.handlers = slices.DeleteFunc(f.handlers, func(other *feed.Handler) bool { return other == h })
}

// withSharers counts the other watches as subscribers, so that they do not all list their keys at once. The caller
// holds mu.
func (f *shared[S]) withSharers(l feed.Loss) feed.Loss {
	l.Others += len(f.handlers) - 1
	return l
}

// handler returns the subscription's handler. A change is news if it is news to any watch.
func (f *shared[S]) handler() feed.Handler {
	return feed.Handler{
		Change: func(c feed.Change) {
			f.mu.Lock()
			defer f.mu.Unlock()
			for _, h := range f.handlers {
				h.Change(c)
			}
		},
		Behind: func(l feed.Loss) {
			f.mu.Lock()
			defer f.mu.Unlock()
			f.lastLoss = l
			for _, h := range f.handlers {
				h.Behind(f.withSharers(l))
			}
		},
		Lacks: func(c *feed.Change) bool {
			f.mu.Lock()
			defer f.mu.Unlock()
			return slices.ContainsFunc(f.handlers, func(h *feed.Handler) bool { return h.Lacks(c) })
		},
	}
}

type contextKey struct{}

// NewContext returns a context under which the library's watches with the option Current share subscriptions through
// s. Those must all belong to one client.
func NewContext[S Subscription](ctx context.Context, s *Set[S]) context.Context {
	return context.WithValue(ctx, contextKey{}, s)
}

// FromContext returns the set of [NewContext], or nil.
func FromContext[S Subscription](ctx context.Context) *Set[S] {
	s, _ := ctx.Value(contextKey{}).(*Set[S])
	return s
}
