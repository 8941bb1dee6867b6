package bench

import (
	"context"
	"fmt"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
)

// JetStream is a [Store] backed by a NATS key-value bucket, with file storage and no history.
type JetStream struct {
	js     jetstream.JetStream
	bucket jetstream.KeyValue
}

var _ Store = JetStream{}

// NewJetStream creates a bucket with the given number of replicas (0 means 1). The timeout applies to each request.
func NewJetStream(ctx context.Context, conn *nats.Conn, replicas int, timeout time.Duration) (JetStream, error) {
	js, err := jetstream.New(conn, jetstream.WithDefaultTimeout(timeout))
	if err != nil {
		return JetStream{}, fmt.Errorf("reach JetStream: %w", err)
	}
	bucket, err := js.CreateKeyValue(ctx, jetstream.KeyValueConfig{Bucket: "dht-bench", Replicas: replicas})
	if err != nil {
		return JetStream{}, fmt.Errorf("create a JetStream bucket: %w", err)
	}
	return JetStream{js, bucket}, nil
}

// Close deletes the bucket.
func (j JetStream) Close(ctx context.Context) error {
	return j.js.DeleteKeyValue(ctx, j.bucket.Bucket())
}

// Put stores a value.
func (j JetStream) Put(ctx context.Context, key, value []byte) error {
	_, err := j.bucket.Put(ctx, string(key), value)
	return wrapJetStream(err)
}

// Get returns a value.
func (j JetStream) Get(ctx context.Context, key []byte) ([]byte, error) {
	entry, err := j.bucket.Get(ctx, string(key))
	if err != nil {
		return nil, wrapJetStream(err)
	}
	return entry.Value(), nil
}

// Delete removes a key.
func (j JetStream) Delete(ctx context.Context, key []byte) error {
	return wrapJetStream(j.bucket.Delete(ctx, string(key)))
}

func wrapJetStream(err error) error {
	if err == nil {
		return nil
	}
	return fmt.Errorf("JetStream request: %w", err)
}
