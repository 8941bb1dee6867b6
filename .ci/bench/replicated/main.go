// Command replicated measures puts of new keys on three running stores with three copies each. The script run starts
// them.
package main

import (
	"bytes"
	"context"
	"fmt"
	"log"
	"time"

	"github.com/nats-io/nats.go"
	etcd "go.etcd.io/etcd/client/v3"

	"dht/client"
	"dht/client/bench"
)

const rounds = 5

type store struct {
	name   string
	put    func(ctx context.Context, key, value []byte) error
	rounds []bench.Measured
}

func main() {
	stores, err := connect(context.Background())
	if err != nil {
		log.Fatal(err)
	}
	load, value := bench.Load{Callers: 64, Duration: 2 * time.Second}, bytes.Repeat([]byte("x"), 100)
	for round := range rounds {
		for _, s := range stores {
			s.rounds = append(s.rounds, load.Run(context.Background(), func(ctx context.Context, i int) error {
				return s.put(ctx, fmt.Appendf(nil, "bench/%d/%d", round, i), value)
			}, nil))
		}
	}
	for _, s := range stores {
		sum := bench.Summarize(s.rounds)
		ratio, _ := bench.Ratio(stores[0].rounds, s.rounds)
		fmt.Printf("%-10s %6.0f puts/s  p50 %v  %d errors  dht / this: %.2f\n", s.name, sum.PerSecond,
			sum.P50.Round(100*time.Microsecond), sum.Failed, ratio)
	}
}

// connect returns the stores, dht first. The connections last until the program exits.
func connect(ctx context.Context) ([]*store, error) {
	cluster, err := client.Connect(client.Options{Servers: []string{"nats://127.0.0.1:4222"}})
	if err != nil {
		return nil, fmt.Errorf("connect to dht: %w", err)
	}
	conn, err := nats.Connect("nats://127.0.0.1:17101")
	if err != nil {
		return nil, fmt.Errorf("connect to NATS: %w", err)
	}
	bucket, err := bench.NewJetStream(ctx, conn, 3, 10*time.Second)
	if err != nil {
		return nil, err
	}
	kv, err := etcd.NewFromURLs([]string{"127.0.0.1:17301", "127.0.0.1:17302", "127.0.0.1:17303"})
	if err != nil {
		return nil, fmt.Errorf("connect to etcd: %w", err)
	}
	return []*store{
		{name: "dht", put: bench.Cluster{Client: cluster}.Put},
		{name: "jetstream", put: bucket.Put},
		{name: "etcd", put: func(ctx context.Context, key, value []byte) error {
			_, err := kv.Put(ctx, string(key), string(value))
			return err
		}},
	}, nil
}
