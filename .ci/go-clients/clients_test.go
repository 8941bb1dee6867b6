package goclients

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	goredis "github.com/redis/go-redis/v9"
	"github.com/redis/rueidis"
)

// go-redis works with its default options in both protocol versions.

func TestGoRedis(t *testing.T) {
	for _, proto := range []int{2, 3} {
		t.Run(fmt.Sprint("resp", proto), func(t *testing.T) { checkGoRedis(t, proto) })
	}
}

func checkGoRedis(t *testing.T, proto int) {
	n := start(t)
	rdb := goredis.NewClient(&goredis.Options{Addr: n.addr("linux"), Protocol: proto, ClientName: "test"})
	defer rdb.Close()
	ctx := t.Context()
	for _, key := range []string{"l1", "m1", "a1"} {
		if err := rdb.Set(ctx, key, "v", time.Minute).Err(); err != nil {
			t.Fatal(err)
		}
		if got, err := rdb.Get(ctx, key).Result(); got != "v" || err != nil {
			t.Errorf("GET %s = %q, %v; want v", key, got, err)
		}
		if ttl, err := rdb.TTL(ctx, key).Result(); ttl > time.Minute || ttl < time.Second || err != nil {
			t.Errorf("TTL %s = %v, %v; want up to a minute", key, ttl, err)
		}
		if n, err := rdb.Incr(ctx, key+"n").Result(); n != 1 || err != nil {
			t.Errorf("INCR of the counter for %s = %d, %v; want 1", key, n, err)
		}
	}
	if _, err := rdb.Get(ctx, "nothing").Result(); !errors.Is(err, goredis.Nil) {
		t.Errorf("GET of a missing key: got %v, want Nil", err)
	}
	if done, err := rdb.SetNX(ctx, "l1", "w", 0).Result(); done || err != nil {
		t.Errorf("SETNX of an existing key = %v, %v; want false", done, err)
	}
	if got, err := rdb.MGet(ctx, "l1", "m1", "x").Result(); fmt.Sprint(got) != "[v v <nil>]" || err != nil {
		t.Errorf("MGET = %v, %v; want [v v <nil>]", got, err)
	}
	checkPipelineAndScan(t, rdb)
	n.stop("mac")
	if err := rdb.Get(ctx, "m1").Err(); err == nil || !strings.HasPrefix(err.Error(), "OWNEROFFLINE mac ") {
		t.Errorf("GET with the owner down: got %v, want OWNEROFFLINE", err)
	}
}

// checkPipelineAndScan writes keys in a pipeline and scans them.
func checkPipelineAndScan(t *testing.T, rdb *goredis.Client) {
	t.Helper()
	pipe := rdb.Pipeline()
	for i := range 100 {
		pipe.Set(t.Context(), fmt.Sprintf("l-%d", i), i, 0)
	}
	if _, err := pipe.Exec(t.Context()); err != nil {
		t.Error(err)
	}
	n := 0
	for scan := rdb.Scan(t.Context(), 0, "l-*", 7).Iterator(); scan.Next(t.Context()); n++ {
	}
	if n != 100 {
		t.Errorf("scanned %d keys, want 100", n)
	}
}

// go-redis can parse the replies to CLIENT INFO and COMMAND.
func TestGoRedis_Info(t *testing.T) {
	rdb := goredis.NewClient(&goredis.Options{Addr: start(t).addr("linux"), ClientName: "me", Protocol: 3})
	defer rdb.Close()
	info, err := rdb.ClientInfo(t.Context()).Result()
	if err != nil {
		t.Fatal(err)
	}
	if info.Name != "me" || info.User != "default" || info.Resp != 3 || info.LastCmd != "client|info" ||
		info.FD <= 0 || info.LibName == "" {
		t.Errorf("unexpected CLIENT INFO: %+v", info)
	}
	commands, err := rdb.Command(t.Context()).Result()
	if err != nil || commands["get"].Arity != 2 || commands["get"].FirstKeyPos != 1 {
		t.Errorf("COMMAND describes GET as %v, %v; want arity 2 and the key at 1", commands["get"], err)
	}
}

// Transactions are executed, even if their keys have different owners.
func TestTransactions(t *testing.T) {
	n := start(t)
	ctx := t.Context()
	rdb := goredis.NewClient(&goredis.Options{Addr: n.addr("mac"), PoolSize: 1})
	defer rdb.Close()
	for i := range 3 {
		pipe := rdb.TxPipeline()
		pipe.Incr(ctx, "l1")
		sum := pipe.Incr(ctx, "l1")
		if _, err := pipe.Exec(ctx); err != nil || sum.Val() != int64(2*i+2) {
			t.Errorf("round %d: unexpected result of a go-redis transaction: %d, %v", i, sum.Val(), err)
		}
		if err := rdb.Watch(ctx, func(tx *goredis.Tx) error {
			_, err := tx.TxPipelined(ctx, func(pipe goredis.Pipeliner) error { return pipe.Set(ctx, "m1", i, 0).Err() })
			return err
		}, "m1"); err != nil {
			t.Errorf("round %d: WATCH of go-redis: %v", i, err)
		}
		pipe = rdb.TxPipeline()
		pipe.Incr(ctx, "a1")
		pipe.Set(ctx, "m1", strings.Repeat("x", 100_000), 0)
		pipe.Set(ctx, "m1", i, 0)
		if _, err := pipe.Exec(ctx); err != nil {
			t.Errorf("round %d: a transaction of two keys: %v", i, err)
		}
		if got, err := rdb.MGet(ctx, "l1", "m1").Result(); fmt.Sprint(got) != fmt.Sprintf("[%d %d]", 2*i+2, i) || err != nil {
			t.Errorf("round %d: unexpected values %v, %v", i, got, err)
		}
	}
	client := newRueidis(t, n.addr("mac"), true)
	b := client.B()
	all := client.DoMulti(ctx, b.Multi().Build(), b.Set().Key("l1").Value("x").Build(), b.Exec().Build())
	for i, result := range all {
		if err := result.Error(); err != nil {
			t.Errorf("command %d of rueidis: %v", i, err)
		}
	}
}

func TestRueidis(t *testing.T) {
	n := start(t)
	for _, single := range []bool{true, false} {
		client, ctx := newRueidis(t, n.addr("mac"), single), t.Context()
		for _, key := range []string{"l1", "m1", "a1"} {
			if err := client.Do(ctx, client.B().Set().Key(key).Value("v").Ex(time.Minute).Build()).Error(); err != nil {
				t.Fatal(err)
			}
			if got, err := client.Do(ctx, client.B().Get().Key(key).Build()).ToString(); got != "v" || err != nil {
				t.Errorf("GET %s = %q, %v; want v", key, got, err)
			}
		}
		if err := client.Do(ctx, client.B().Get().Key("nothing").Build()).Error(); !rueidis.IsRedisNil(err) {
			t.Errorf("GET of a missing key: got %v, want nil", err)
		}
	}
	invalidated := rueidis.ClientOption{InitAddress: []string{n.addr("mac")}, ForceSingleClient: true}
	if _, err := rueidis.NewClient(invalidated); err == nil {
		t.Error("a caching client connected, want an error: without a bus there are no invalidations")
	}
}

func newRueidis(t *testing.T, addr string, single bool) rueidis.Client {
	t.Helper()
	o := rueidis.ClientOption{InitAddress: []string{addr}, DisableCache: true, ForceSingleClient: single}
	client, err := rueidis.NewClient(o)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(client.Close)
	return client
}
