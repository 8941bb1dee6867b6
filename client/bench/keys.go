package bench

import (
	"bytes"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	mathrand "math/rand/v2"
	"strings"

	"golang.org/x/sync/errgroup"

	"dht/client"
	"dht/events"
)

// Op is what a load does.
type Op string

// Mixed is as many puts as gets.
const (
	Put   Op = "put"
	Get   Op = "get"
	Mixed Op = "mixed"
)

// Store is what is put under load: a cluster, or something to measure it by. Callers share it.
type Store interface {
	Put(ctx context.Context, key, value []byte) error
	Get(ctx context.Context, key []byte) (value []byte, err error)
	Delete(ctx context.Context, key []byte) error
}

// Cluster is a cluster under load.
type Cluster struct{ Client *client.Client }

var _ Store = Cluster{}

// Put stores a value.
func (c Cluster) Put(ctx context.Context, key, value []byte) error {
	_, err := c.Client.Put(ctx, key, value)
	return err
}

// Get returns a value.
func (c Cluster) Get(ctx context.Context, key []byte) ([]byte, error) {
	got, err := c.Client.Get(ctx, key)
	return got.Value, err
}

// Delete removes a key.
func (c Cluster) Delete(ctx context.Context, key []byte) error {
	_, err := c.Client.Delete(ctx, key)
	return err
}

// Prefix is how every key begins that a benchmark puts. All stores take its letters.
const Prefix = "bench/"

// Keys are those that a benchmark puts and gets: nobody else's.
type Keys struct {
	names [][]byte
	value []byte
}

// NewKeys returns so many keys, none of which is anywhere yet. Their values have so many bytes.
func NewKeys(count, size int) *Keys {
	k := Keys{value: bytes.Repeat([]byte("x"), size)}
	own := strings.ToLower(rand.Text()[:4]) // others may measure at the same time
	for i := range count {
		k.names = append(k.names, fmt.Appendf(nil, Prefix+"%s/%05d", own, i))
	}
	return &k
}

const (
	// atOnce is how many keys are put or deleted at the same time, where that is not measured.
	atOnce = 64
	// maxTries limits the attempts for such a key. A disk may have to catch up with long values, or a link may be slow.
	maxTries = 10
)

// Fill puts every key, and calls done after each, maybe from several goroutines. The first error ends it.
func (k *Keys) Fill(ctx context.Context, s Store, done func()) error {
	return k.each(ctx, done, func(ctx context.Context, key []byte) error { return s.Put(ctx, key, k.value) })
}

// Delete deletes every key, as Fill puts them.
func (k *Keys) Delete(ctx context.Context, s Store, done func()) error {
	return k.each(ctx, done, s.Delete)
}

func (k *Keys) each(ctx context.Context, done func(), do func(ctx context.Context, key []byte) error) error {
	group, inner := errgroup.WithContext(ctx)
	group.SetLimit(atOnce)
	for _, key := range k.names {
		if inner.Err() != nil {
			break
		}
		group.Go(func() error {
			defer done()
			err := do(inner, key)
			for try := 1; try < maxTries && isTimeout(err) && inner.Err() == nil; try++ {
				err = do(inner, key)
			}
			return err
		})
	}
	return group.Wait()
}

// isTimeout reports whether a request was not answered in time. Nobody else writes these keys, so it can be repeated.
func isTimeout(err error) bool {
	return errors.Is(err, context.DeadlineExceeded) || errors.Is(err, events.ErrUnknown) ||
		errors.Is(err, events.ErrLate)
}

// Do does op once, with any of the keys. It is for [Load.Run].
func (k *Keys) Do(s Store, op Op) func(ctx context.Context, i int) error {
	return func(ctx context.Context, i int) error {
		key := k.names[mathrand.IntN(len(k.names))]
		if op == Put || op == Mixed && i%2 == 0 {
			return s.Put(ctx, key, k.value)
		}
		value, err := s.Get(ctx, key)
		if err == nil && len(value) != len(k.value) {
			err = fmt.Errorf("%s has %d bytes, and was put with %d", key, len(value), len(k.value))
		}
		return err
	}
}
