//go:build unix

package chaos_test

import (
	"context"
	"regexp"
	"strconv"
	"sync"
	"testing"
	"time"

	"dht/nodes/nodetest/hosts"
	"dht/nodes/nodetest/needs"
	"dht/nodes/redis/redistest"
	"dht/nodes/tcp/resp"
)

// isFar matches the line of dht status --json of a node that has announced its distance.
var isFar = regexp.MustCompile(`"distance_ms":\d`)

// TestHosts_FarTransactions changes a key through a far node, while a near client writes it many times per round trip.
//
// That node has coordinated the key, and continues until it notices its slow link; see docs/reference/limits.md. A
// command may fail only in that time, and its error must be true.
func TestHosts_FarTransactions(t *testing.T) {
	needs.Time(t)
	t.Parallel()
	const key = "hot"
	machines, redis := startThreeCopies(t)
	a, c := machines["a"], machines["c"]
	if !eventually(t, startTimeout, func(context.Context) bool { return redis(c, "SET", key, "0").Kind == '+' }) {
		t.Fatal("the cluster does not start")
	}
	c.Set(hosts.Link{Delay: 150 * time.Millisecond})

	ctx, stop := context.WithCancel(t.Context())
	var writer sync.WaitGroup
	defer writer.Wait()
	defer stop()
	var near, far redistest.Outcomes
	writer.Go(func() {
		for pause(ctx, 20*time.Millisecond) {
			count(&near, redis(a, "INCR", key))
		}
	})

	const script, step = "redis.call('incr', KEYS[2]); return redis.call('incrby', KEYS[1], ARGV[1])", 1_000_000
	commands := [][]string{
		{"EVAL", script, "2", key, "other", strconv.Itoa(step)},
		{"INCRBYFLOAT", key, strconv.Itoa(step)},
		{"EVAL", script, "2", key, "other", strconv.Itoa(step)},
	}
	for _, command := range commands {
		count(&far, redis(c, command...))
	}

	if !eventually(t, startTimeout, func(context.Context) bool {
		status := a.start(t, "dht status --json")
		<-status.exited
		return isFar.MatchString(status.output())
	}) {
		t.Fatal("c does not announce its distance")
	}
	for _, command := range commands {
		reply := redis(c, command...)
		if !count(&far, reply) {
			t.Errorf("%s: %s", command[0], reply.Text)
		}
	}
	stop()
	writer.Wait()

	got, _ := strconv.Atoi(string(redis(a, "GET", key).Text))
	if near.Stored() == 0 || !near.Allows(got%step) || !far.Allows(got/step) {
		t.Errorf("the key is %d, which does not fit the near increments (%v) and the far ones (%v)", got, &near, &far)
	}
}

func count(o *redistest.Outcomes, reply resp.Reply) (stored bool) {
	return o.Count(string(reply.Kind) + string(reply.Text))
}
