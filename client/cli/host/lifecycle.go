package host

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"

	"dht/events/util/chans"
)

// lifecycle holds what a node must stop when it closes, and its first fatal error.
type lifecycle struct {
	parts    []part // in the order of opening
	watchers []func(context.Context)
	cancel   context.CancelFunc // stops the watchers; nil until they have started
	running  sync.WaitGroup
	failed   chan error
}

// part is a running component of a node.
type part struct {
	name  string
	close func() error
}

func newLifecycle() *lifecycle {
	return &lifecycle{failed: make(chan error, 1)}
}

// addPart registers a part that has just been opened.
func (l *lifecycle) addPart(name string, close func() error) {
	l.parts = append(l.parts, part{name, close})
}

// addWatchers registers the watchers of a part. Each one blocks until its context is canceled, or returns early if it
// has nothing to watch.
func (l *lifecycle) addWatchers(watchers ...func(context.Context)) {
	l.watchers = append(l.watchers, watchers...)
}

// start starts the watchers. All parts must be open.
func (l *lifecycle) start() {
	ctx, cancel := context.WithCancel(context.Background())
	l.cancel = cancel
	for _, watcher := range l.watchers {
		l.running.Go(func() { watcher(ctx) })
	}
}

// fail reports a fatal error, unless one is pending already.
func (l *lifecycle) fail(err error) {
	chans.TrySend(l.failed, err)
}

// close stops the watchers, waits for them, and then closes the parts in reverse order. It is idempotent.
func (l *lifecycle) close() (err error) {
	if l.cancel != nil {
		l.cancel()
	}
	l.running.Wait()

	for _, part := range slices.Backward(l.parts) {
		if closeErr := part.close(); closeErr != nil {
			err = errors.Join(err, fmt.Errorf("close %s: %w", part.name, closeErr))
		}
	}
	l.parts = nil
	return err
}
