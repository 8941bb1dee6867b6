// Command replicated measures puts of new keys on running stores with three copies each, and compares the first with
// the others. The script ../peers starts them.
//
//	replicated [-rounds N] STORE[-VARIANT]=ADDRESS...
package main

import (
	"bytes"
	"context"
	"errors"
	"flag"
	"fmt"
	"log"
	"strings"
	"time"

	"github.com/nats-io/nats.go"
	etcd "go.etcd.io/etcd/client/v3"

	"dht/client"
	"dht/client/bench"
)

type putFunc func(ctx context.Context, key, value []byte) error

type store struct {
	name   string
	put    putFunc
	rounds []bench.Measured
}

func main() {
	rounds := flag.Int("rounds", 5, "number of rounds")
	flag.Parse()
	var stores []*store
	for _, arg := range flag.Args() {
		name, addr, _ := strings.Cut(arg, "=")
		put, err := connect(context.Background(), name, addr)
		if err != nil {
			log.Fatalf("connect to %s: %v", name, err)
		}
		stores = append(stores, &store{name: name, put: put})
	}
	load, value := bench.Load{Callers: 64, Duration: 2 * time.Second}, bytes.Repeat([]byte("x"), 100)
	for round := range *rounds {
		for _, s := range stores {
			s.rounds = append(s.rounds, load.Run(context.Background(), func(ctx context.Context, i int) error {
				return s.put(ctx, fmt.Appendf(nil, "bench/%d/%d", round, i), value)
			}, nil))
		}
	}
	for _, s := range stores {
		sum := bench.Summarize(s.rounds)
		ratio, _ := bench.Ratio(stores[0].rounds, s.rounds)
		fmt.Printf("%-14s %6.0f puts/s  p50 %v  %d errors  dht / this: %.2f\n", s.name, sum.PerSecond,
			sum.P50.Round(100*time.Microsecond), sum.Failed, ratio)
	}
}

// connect returns the put function of a store. The connection lasts until the program exits.
func connect(ctx context.Context, name, addr string) (putFunc, error) {
	switch kind, _, _ := strings.Cut(name, "-"); kind {
	case "dht":
		cluster, err := client.Connect(client.Options{Servers: []string{"nats://" + addr}})
		return bench.Cluster{Client: cluster}.Put, err
	case "jetstream":
		conn, err := nats.Connect("nats://" + addr)
		if err != nil {
			return nil, err
		}
		for tries := 50; ; tries-- { // the third server may not have joined yet
			bucket, err := bench.NewJetStream(ctx, conn, 3, 10*time.Second)
			if err == nil || tries == 0 {
				return bucket.Put, err
			}
			time.Sleep(200 * time.Millisecond)
		}
	case "etcd":
		kv, err := etcd.NewFromURLs(strings.Split(addr, ","))
		return func(ctx context.Context, key, value []byte) error {
			_, err := kv.Put(ctx, string(key), string(value))
			return err
		}, err
	}
	return nil, errors.New("unknown store: use dht, jetstream or etcd")
}
