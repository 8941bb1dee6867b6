package main

import (
	"context"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
)

// jetStream has a work queue, a stream for the log, and a bucket, each with three replicas. Unlike dht, it cannot
// change the bucket and a stream atomically.
type jetStream struct {
	file string // of the dht cluster whose certificate the servers use
	port int    // of the first server

	js     jetstream.JetStream
	bucket jetstream.KeyValue
	jobs   jetstream.Consumer
}

func (j *jetStream) connect(server int) error {
	conn, err := nats.Connect(fmt.Sprint("127.0.0.1:", j.port+server), trustCluster(j.file))
	if err != nil {
		return err
	}
	if j.js, err = jetstream.New(conn); err != nil {
		return err
	}

	for tries := 50; ; tries-- { // the third server may not have joined yet
		if err := j.create(context.Background()); err == nil || tries == 0 {
			return err
		}
		time.Sleep(200 * time.Millisecond)
	}
}

func (j *jetStream) create(ctx context.Context) (err error) {
	for name, retention := range map[string]jetstream.RetentionPolicy{
		"jobs": jetstream.WorkQueuePolicy,
		"log":  jetstream.LimitsPolicy,
	} {
		config := jetstream.StreamConfig{Name: name, Replicas: 3, Retention: retention}
		if _, err := j.js.CreateOrUpdateStream(ctx, config); err != nil {
			return err
		}
	}

	if j.jobs, err = j.js.CreateOrUpdateConsumer(ctx, "jobs", jetstream.ConsumerConfig{Durable: "workers"}); err != nil {
		return err
	}
	j.bucket, err = j.js.CreateOrUpdateKeyValue(ctx, jetstream.KeyValueConfig{Bucket: "state", Replicas: 3})
	return err
}

func (j *jetStream) publish(ctx context.Context, stream string) error {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	_, err := j.js.Publish(ctx, stream, []byte(payload))
	return err
}

func (j *jetStream) put(ctx context.Context, key string) error {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	_, err := j.bucket.PutString(ctx, key, payload)
	return err
}

func (j *jetStream) job(ctx context.Context, key string) error {
	if err := j.publish(ctx, "jobs"); err != nil {
		return err
	}
	job, err := j.jobs.Next(jetstream.FetchMaxWait(timeout))
	if err != nil {
		return err
	}
	if err := j.put(ctx, key); err != nil {
		return err
	}

	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	return job.DoubleAck(ctx)
}

func (j *jetStream) entry(ctx context.Context, key string) error {
	if err := j.publish(ctx, "log"); err != nil {
		return err
	}
	return j.put(ctx, key)
}

// follow uses an ordered consumer, which like dht's reader stores no position.
func (j *jetStream) follow(ctx context.Context) error {
	config := jetstream.OrderedConsumerConfig{DeliverPolicy: jetstream.DeliverNewPolicy}
	reader, err := j.js.OrderedConsumer(ctx, "log", config)
	if err != nil {
		return err
	}
	reading, err := reader.Consume(func(jetstream.Msg) {})
	if err != nil {
		return err
	}
	defer reading.Stop()

	<-ctx.Done()
	return nil
}

func (j *jetStream) leader(ctx context.Context) (int, error) {
	stream, err := j.js.Stream(ctx, "jobs")
	if err != nil {
		return 0, err
	}
	return strconv.Atoi(strings.TrimPrefix(stream.CachedInfo().Cluster.Leader, "n"))
}
