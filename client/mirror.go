package client

import (
	"bytes"
	"context"
	"fmt"
	"iter"
	"slices"
	"sync"
	"sync/atomic"

	"dht/events"
)

// Mirror is an in-memory copy of the keys with a prefix, which keeps itself up to date. It is safe for concurrent use.
//
// A mirror has the writes of its own client as soon as they return, and those of others moments later. If it may have
// missed a change, it says so within 5 s (30 s for a key on a leaf), keeps serving what it has, and catches up as soon
// as it can. Keys change one at a time, so a reader may see part of a transaction.
type Mirror struct {
	view  *view
	watch *watch
}

// Mirror loads the keys with prefix, and keeps them up to date until ctx is done or the client is closed. It fails
// like [Client.WatchWith], with [events.ErrOwnerOffline] if too few nodes are up to load all keys, and with
// [events.ErrTooLarge] beyond four million keys or 1 GiB of values.
func (c *Client) Mirror(ctx context.Context, prefix []byte) (*Mirror, error) {
	v := newView(c, WatchOptions{Prefix: bytes.Clone(prefix), Values: events.MaxValue}, nil)
	w, err := c.follow(ctx, v)
	if err != nil {
		return nil, fmt.Errorf("mirror %q: %w", prefix, err)
	}
	c.mirrors.add(v)
	context.AfterFunc(w.ctx, func() { c.mirrors.remove(v) })
	for {
		changed, state, why := v.observe()
		if state == current {
			return &Mirror{v, w}, nil
		}
		if state == behind {
			w.stop(fmt.Errorf("%w: cannot load all keys: %v", events.ErrOwnerOffline, why))
		}
		select {
		case <-changed:
		case <-w.ctx.Done():
			return nil, fmt.Errorf("mirror %q: %w", prefix, context.Cause(w.ctx))
		}
	}
}

// observe returns the view's state, and a channel that is closed when that or any entry changes.
func (v *view) observe() (changed <-chan struct{}, state viewState, why error) {
	v.mu.Lock()
	defer v.mu.Unlock()
	if v.changed == nil {
		v.changed = make(chan struct{})
	}
	return v.changed, v.state, v.why
}

// Get returns the value of key, which includes the prefix, and whether it exists. The caller must not modify the value.
func (m *Mirror) Get(key []byte) (value []byte, ok bool) {
	m.view.mu.RLock()
	defer m.view.mu.RUnlock()
	e, known := m.view.entries[string(key)]
	return e.value, known && !e.deleted
}

// All yields the keys and values as they were when the iteration began, in byte order. The caller must not modify the
// values.
func (m *Mirror) All() iter.Seq2[[]byte, []byte] {
	return func(yield func(key, value []byte) bool) {
		m.view.mu.RLock()
		items := make([]Item, 0, len(m.view.entries))
		for key, e := range m.view.entries {
			if !e.deleted {
				items = append(items, Item{Key: []byte(key), Value: e.value})
			}
		}
		m.view.mu.RUnlock()
		slices.SortFunc(items, func(a, b Item) int { return bytes.Compare(a.Key, b.Key) })
		for _, item := range items {
			if !yield(item.Key, item.Value) {
				return
			}
		}
	}
}

// Current reports whether the mirror is up to date, apart from changes that are on their way.
func (m *Mirror) Current() bool {
	m.view.mu.RLock()
	defer m.view.mu.RUnlock()
	return m.view.state == current && m.watch.feed.Complete() && m.watch.ctx.Err() == nil
}

// Updates yields [Mirror.Current] at once, and again whenever a key or that state has changed. Changes that happen
// while the loop body runs are combined into one further iteration. It ends when ctx is done or the mirror has stopped.
func (m *Mirror) Updates(ctx context.Context) iter.Seq[bool] {
	return func(yield func(current bool) bool) {
		for {
			changed, _, _ := m.view.observe()
			if ctx.Err() != nil || m.Err() != nil || !yield(m.Current()) {
				return
			}
			select {
			case <-changed:
			case <-ctx.Done():
			case <-m.watch.ctx.Done():
			}
		}
	}
}

// Err returns nil while the mirror runs, and afterwards why it has stopped: the error of its context, or one of those
// that end a watch. A stopped mirror keeps its contents.
func (m *Mirror) Err() error { return context.Cause(m.watch.ctx) }

// mirrors are the running mirrors of a client and of those that share its connections.
type mirrors struct {
	mu    sync.Mutex              // serializes changes of views
	views atomic.Pointer[[]*view] // never modified, so that writes need no lock; nil if there are none
}

func (all *mirrors) add(v *view) {
	all.mu.Lock()
	defer all.mu.Unlock()
	views := []*view{v}
	if old := all.views.Load(); old != nil {
		views = append(views, *old...)
	}
	all.views.Store(&views)
}

func (all *mirrors) remove(v *view) {
	all.mu.Lock()
	defer all.mu.Unlock()
	views := slices.DeleteFunc(slices.Clone(*all.views.Load()), func(other *view) bool { return other == v })
	all.views.Store(&views)
}

// applyWrite shows the result of a request in the mirrors, if it was a successful write.
func (all *mirrors) applyWrite(op events.Op, r *events.Request, result *Result) {
	views := all.views.Load()
	if views == nil || !op.Writes() || result.Version.IsZero() {
		return
	}
	c := Change{Type: events.EventDelete, Key: r.Key, Version: result.Version}
	switch {
	case result.Status == events.StatusDeleted || result.Status == events.StatusAbsent:
	case result.Status != events.StatusStored:
		return
	case r.Update == events.UpdateAdd:
		c.Type, c.Value = events.EventPut, result.Value
	case r.Value == nil:
		c.Type, c.Value = events.EventPut, []byte{}
	default:
		c.Type, c.Value = events.EventPut, r.Value
	}
	for _, v := range *views {
		if bytes.HasPrefix(r.Key, v.o.Prefix) {
			v.update(c)
		}
	}
}
