package client_test

import (
	"bytes"
	"context"
	"fmt"
	"iter"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"dht/client"
	"dht/client/dhttest"
	"dht/events"
	"dht/nodes/nodetest/needs"
)

// These benchmarks compare three nodes with a JetStream bucket on one server, in turn, and report ratios of medians.

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

func newBucket(b *testing.B, sync bool) (jetstream.JetStream, jetstream.KeyValue) {
	s := must(server.NewServer(&server.Options{Host: "127.0.0.1", Port: server.RANDOM_PORT, NoSigs: true, NoLog: true,
		JetStream: true, StoreDir: b.TempDir(), SyncAlways: sync}))
	s.Start()
	b.Cleanup(func() { s.Shutdown(); s.WaitForShutdown() })
	if !s.ReadyForConnections(20 * time.Second) {
		b.Fatal("the NATS server does not start")
	}
	conn := must(nats.Connect(s.ClientURL()))
	b.Cleanup(conn.Close)
	js := must(jetstream.New(conn))
	return js, must(js.CreateKeyValue(b.Context(), jetstream.KeyValueConfig{Bucket: "b"}))
}

// newReplicatedBucket is like newBucket, with three replicas on three servers that sync.
func newReplicatedBucket(b *testing.B) (jetstream.JetStream, jetstream.KeyValue) {
	routes := []string{needs.Addr(b), needs.Addr(b), needs.Addr(b)}
	var url string
	for _, route := range routes {
		s := must(server.NewServer(&server.Options{ServerName: strings.NewReplacer(".", "", ":", "").Replace(route),
			Host: "127.0.0.1", Port: server.RANDOM_PORT, NoSigs: true, NoLog: true,
			JetStream: true, StoreDir: b.TempDir(), SyncAlways: true,
			Cluster: server.ClusterOpts{Name: "c", Host: "127.0.0.1", Port: int(netip.MustParseAddrPort(route).Port())},
			Routes:  server.RoutesFromStr("nats://" + strings.Join(routes, ",nats://"))}))
		s.Start()
		b.Cleanup(func() { s.Shutdown(); s.WaitForShutdown() })
		if !s.ReadyForConnections(20 * time.Second) {
			b.Fatal("the NATS server does not start")
		}
		url = s.ClientURL()
	}

	conn := must(nats.Connect(url))
	b.Cleanup(conn.Close)
	js := must(jetstream.New(conn))
	var bucket jetstream.KeyValue
	needs.Eventually(b, func() (err error) { // until the servers have a leader
		bucket, err = js.CreateKeyValue(b.Context(), jetstream.KeyValueConfig{Bucket: "b", Replicas: 3})
		return err
	})
	return js, bucket
}

// inTurn runs both functions once per iteration, and returns the medians of their times.
func inTurn(b *testing.B, ours, theirs func()) (oursTook, theirsTook time.Duration) {
	var took [2][]time.Duration
	for b.Loop() {
		for i, f := range []func(){ours, theirs} {
			start := time.Now()
			f()
			took[i] = append(took[i], time.Since(start))
		}
	}
	slices.Sort(took[0])
	slices.Sort(took[1])
	oursTook, theirsTook = took[0][len(took[0])/2], took[1][len(took[1])/2]
	b.ReportMetric(float64(oursTook.Microseconds()), "dht-µs")
	b.ReportMetric(float64(theirsTook.Microseconds()), "jetstream-µs")
	return oursTook, theirsTook
}

var hundredBytes = make([]byte, 100)

func BenchmarkWatch_MirrorGet(b *testing.B) {
	ctx, cl, key := b.Context(), dhttest.NewCluster(b, 3).Client(), []byte("k")
	_, bucket := newBucket(b, false)
	must(cl.Put(ctx, key, hundredBytes))
	must(bucket.Put(ctx, "k", hundredBytes))
	m := must(cl.Mirror(ctx, nil))
	const gets = 1000
	ours, theirs := inTurn(b, func() {
		for range gets {
			if _, ok := m.Get(key); !ok {
				b.Fatal("the key is missing")
			}
		}
	}, func() { must(bucket.Get(ctx, "k")) })
	b.ReportMetric(gets*float64(theirs)/float64(ours), "times-as-fast")
}

func BenchmarkWatch_Latency(b *testing.B) {
	for _, nodes := range []int{1, 3} {
		b.Run(fmt.Sprint("nodes=", nodes), func(b *testing.B) { benchmarkLatency(b, nodes) })
	}
}

func benchmarkLatency(b *testing.B, nodes int) {
	ctx, cluster := b.Context(), dhttest.NewCluster(b, nodes)
	js, bucket := newBucket(b, true)
	writer := cluster.Client()
	next, stop := iter.Pull2(must(cluster.Client().WatchWith(ctx, client.WatchOptions{Values: 100})))
	defer stop()
	other := must(nats.Connect(js.Conn().ConnectedUrl()))
	defer other.Close()
	watcher := must(must(must(jetstream.New(other)).KeyValue(ctx, "b")).WatchAll(ctx, jetstream.UpdatesOnly()))
	defer func() { _ = watcher.Stop() }()
	n := 0
	ours, theirs := inTurn(b, func() {
		n++
		must(writer.Put(ctx, fmt.Append(nil, "k", n), hundredBytes))
		if _, err, _ := next(); err != nil {
			b.Fatal(err)
		}
	}, func() {
		must(bucket.Put(ctx, fmt.Sprint("k", n), hundredBytes))
		<-watcher.Updates()
	})
	b.ReportMetric(float64(ours)/float64(theirs), "latency-ratio")
}

// BenchmarkWatch_Follow is like BenchmarkWatch_Latency, for a writer and a watcher that know only NATS.
func BenchmarkWatch_Follow(b *testing.B) {
	for _, copies := range []int{1, 3} {
		b.Run(fmt.Sprint("copies=", copies), func(b *testing.B) { benchmarkFollow(b, copies) })
	}
}

func benchmarkFollow(b *testing.B, copies int) {
	ctx, cluster := b.Context(), dhttest.NewCluster(b, 3, dhttest.Copies(copies))
	writer, reader := must(nats.Connect(cluster.Nodes[0].NATS)), must(nats.Connect(cluster.Nodes[0].NATS))
	defer writer.Close()
	defer reader.Close()

	stream := must(reader.SubscribeSync(reader.NewInbox()))
	if err := reader.PublishRequest("dht.any.follow", stream.Subject, nil); err != nil {
		b.Fatal(err)
	}
	await := func(event string) {
		for !bytes.Contains(must(stream.NextMsg(time.Minute)).Data, []byte(event)) {
		}
	}
	await(`"current"`)

	var js jetstream.JetStream
	var bucket jetstream.KeyValue
	if copies == 1 {
		js, bucket = newBucket(b, true)
	} else {
		js, bucket = newReplicatedBucket(b)
	}
	other := must(nats.Connect(js.Conn().ConnectedUrl()))
	defer other.Close()
	watcher := must(must(must(jetstream.New(other)).KeyValue(ctx, "b")).WatchAll(ctx, jetstream.UpdatesOnly()))
	defer func() { _ = watcher.Stop() }()

	n := 0
	ours, theirs := inTurn(b, func() {
		n++
		must(writer.Request("dht.any.put", fmt.Appendf(nil, "{\"key\":\"k%d\"}\n%s", n, hundredBytes), time.Minute))
		await(`"put"`)
	}, func() {
		must(bucket.Put(ctx, fmt.Sprint("k", n), hundredBytes))
		<-watcher.Updates()
	})
	b.ReportMetric(float64(ours)/float64(theirs), "latency-ratio")
}

func BenchmarkWatch_FirstLoad(b *testing.B) {
	const keys = 100_000
	ctx, cl := b.Context(), dhttest.NewCluster(b, 3).Client()
	js, bucket := newBucket(b, false)
	items := make([]client.Item, keys)
	for i := range items {
		items[i] = client.Item{Key: fmt.Appendf(nil, "k%06d", i), Value: hundredBytes}
		must(js.PublishAsync("$KV.b."+string(items[i].Key), hundredBytes, jetstream.WithStallWait(time.Minute)))
	}
	<-js.PublishAsyncComplete()
	cl.PutMany(ctx, items)
	ours, theirs := inTurn(b, func() {
		ctx, cancel := context.WithCancel(ctx)
		defer cancel()
		n := 0
		for change := range must(cl.WatchWith(ctx, client.WatchOptions{Values: 100, Current: true})) {
			if change.Type != events.EventPut || len(change.Value) != len(hundredBytes) {
				break
			}
			n++
		}
		if n != keys {
			b.Fatalf("the watch yields %d keys", n)
		}
	}, func() {
		watcher, n := must(bucket.WatchAll(ctx)), 0
		defer func() { _ = watcher.Stop() }()
		for <-watcher.Updates() != nil {
			n++
		}
		if n != keys {
			b.Fatalf("the bucket yields %d keys", n)
		}
	})
	b.ReportMetric(float64(theirs)/float64(ours), "times-as-fast")
}
