package redis_test

import (
	"fmt"
	"strings"
	"testing"
)

// BenchmarkScriptsBesideRedis measures releasing a lock with a script that reads and deletes a key. It compares a node
// with a redis-server that syncs every write, in interleaved rounds.
//
//	go test ./nodes/redis -run '^$' -bench ScriptsBesideRedis -benchtime 5x
func BenchmarkScriptsBesideRedis(b *testing.B) {
	const locks = 50_000
	const release = `if redis.call("get",KEYS[1]) == ARGV[1] then return redis.call("del",KEYS[1]) else return 0 end`
	redis := startRedis(b, "always")
	node, _ := startPair(b)
	var base, own []float64
	for range b.N {
		for _, addr := range []string{redis, node} {
			takeLocks(b, addr, locks)
		}
		measure := func(addr string) float64 {
			return rate(b, addr, "-r", fmt.Sprint(locks), "-n", "20000", "EVAL", release, "1", "lock:__rand_int__", "token")
		}
		r := measure(redis)
		base, own = append(base, r), append(own, measure(node)/r)
	}
	b.ReportMetric(median(base), "redis/s")
	b.ReportMetric(median(own), "owner/redis")
	b.ReportMetric(0, "ns/op")
}

// takeLocks sets n keys, named as redis-benchmark names them.
func takeLocks(b *testing.B, addr string, n int) {
	b.Helper()
	v := connect(b, addr)
	for from := 0; from < n; from += 500 {
		var set strings.Builder
		for i := range 500 {
			fmt.Fprintf(&set, " lock:%012d token", from+i)
		}
		v.want("MSET"+set.String(), "+OK\r\n")
	}
}
