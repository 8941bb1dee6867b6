//go:build unix

package chaos_test

import (
	"context"
	"strconv"
	"sync"
	"testing"
	"time"

	"dht/nodes/nodetest/hosts"
	"dht/nodes/nodetest/needs"
)

// TestHosts_FarTransactions changes a key through a far node, while a near client writes it many times per round trip.
func TestHosts_FarTransactions(t *testing.T) {
	needs.Time(t)
	t.Parallel()
	machines, redis := startThreeCopies(t)
	a, c := machines["a"], machines["c"]
	if !eventually(t, startTimeout, func(context.Context) bool { return redis(c, "SET", "hot", "0").Kind == '+' }) {
		t.Fatal("the cluster does not start")
	}
	c.Set(hosts.Link{Delay: 150 * time.Millisecond})

	ctx, stop := context.WithCancel(t.Context())
	var writer sync.WaitGroup
	stored, unsure := 0, 0
	writer.Go(func() {
		for pause(ctx, 20*time.Millisecond) {
			if redis(a, "INCR", "hot").Kind == ':' {
				stored++
			} else {
				unsure++
			}
		}
	})
	const script, step = "redis.call('incr', KEYS[2]); return redis.call('incrby', KEYS[1], ARGV[1])", 1_000_000
	commands := [][]string{
		{"EVAL", script, "2", "hot", "other", strconv.Itoa(step)},
		{"INCRBYFLOAT", "hot", strconv.Itoa(step)},
		{"EVAL", script, "2", "hot", "other", strconv.Itoa(step)},
	}
	for _, command := range commands {
		if reply := redis(c, command...); reply.Kind == '-' {
			t.Errorf("%s: %s", command[0], reply.Text)
		}
	}
	stop()
	writer.Wait()

	got, _ := strconv.Atoi(string(redis(a, "GET", "hot").Text))
	if least := len(commands)*step + stored; stored == 0 || got < least || got > least+unsure {
		t.Errorf("the key is %d, which does not fit %d near increments and %d that may have failed",
			got, stored, unsure)
	}
}
