package bench

import (
	"bytes"
	"cmp"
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

// Op is the operation that a benchmark measures.
type Op string

// The operations. Mixed alternates between puts and gets.
const (
	Put   Op = "put"
	Get   Op = "get"
	Mixed Op = "mixed"
)

// Store is the system under test: a cluster, or a baseline to compare it with. It must be safe for concurrent use.
type Store interface {
	Put(ctx context.Context, key, value []byte) error
	Get(ctx context.Context, key []byte) (value []byte, err error)
	Delete(ctx context.Context, key []byte) error
}

// Cluster is a [Store] backed by a dht cluster.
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

// Prefix begins every key that a benchmark writes. Its characters are valid in all stores.
const Prefix = "bench/"

// Keys is the set of keys that one benchmark uses exclusively.
type Keys struct {
	names [][]byte
	value []byte
}

// NewKeys returns count new keys with values of size bytes. It does not store them.
func NewKeys(count, size int) *Keys {
	k := Keys{value: bytes.Repeat([]byte("x"), size)}
	own := strings.ToLower(rand.Text()[:4]) // other benchmarks may run at the same time
	for i := range count {
		k.names = append(k.names, fmt.Appendf(nil, Prefix+"%s/%05d", own, i))
	}
	return &k
}

const (
	// setupConcurrency is the concurrency of Fill and Delete, which are not measured.
	setupConcurrency = 64
	// maxTries limits their attempts per key. Large values or a slow link can cause timeouts.
	maxTries = 10
)

// Fill puts every key and calls done after each, possibly concurrently. It stops at the first error.
func (k *Keys) Fill(ctx context.Context, s Store, done func()) error {
	return k.each(ctx, done, func(ctx context.Context, key []byte) error { return s.Put(ctx, key, k.value) })
}

// Delete is like Fill, but deletes every key.
func (k *Keys) Delete(ctx context.Context, s Store, done func()) error {
	return k.each(ctx, done, s.Delete)
}

func (k *Keys) each(ctx context.Context, done func(), do func(ctx context.Context, key []byte) error) error {
	group, inner := errgroup.WithContext(ctx)
	group.SetLimit(setupConcurrency)
	for _, key := range k.names {
		if inner.Err() != nil {
			return cmp.Or(group.Wait(), ctx.Err())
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

// isTimeout reports whether a request timed out. A retry is safe, because the keys have no other writer.
func isTimeout(err error) bool {
	return errors.Is(err, context.DeadlineExceeded) || errors.Is(err, events.ErrUnknown) ||
		errors.Is(err, events.ErrLate)
}

// Do returns a function for [Load.Run] that executes op on a random key.
func (k *Keys) Do(s Store, op Op) func(ctx context.Context, i int) error {
	return func(ctx context.Context, i int) error {
		key := k.names[mathrand.IntN(len(k.names))]
		putsTurn := op == Mixed && i%2 == 0
		if op == Put || putsTurn {
			return s.Put(ctx, key, k.value)
		}

		value, err := s.Get(ctx, key)
		if err == nil && len(value) != len(k.value) {
			err = fmt.Errorf("%s has %d bytes, and was put with %d", key, len(value), len(k.value))
		}
		return err
	}
}
