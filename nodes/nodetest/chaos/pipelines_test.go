//go:build unix

package chaos_test

import (
	"cmp"
	"context"
	"fmt"
	"math/rand/v2"
	"strconv"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"

	"dht/nodes/nodetest/needs"
	"dht/nodes/redis/redistest"
)

func TestPipelines_UnderKills(t *testing.T) {
	needs.Time(t)
	t.Parallel()
	testPipelinesUnderKills(t, "dht")
}

// testPipelinesUnderKills kills each node once, while three clients pipeline increments. The first node runs the given
// program. No acknowledged increment may be lost or doubled.
func testPipelinesUnderKills(t *testing.T, first string) {
	c := newCluster(t, 3)
	restart := func(i int) {
		c.stop(i, syscall.SIGKILL)
		c.program = "dht"
		if i == 0 {
			c.program = first
		}
		c.start(i)
		c.awaitReady(i)
	}
	restart(0)

	var running sync.WaitGroup
	defer running.Wait()
	ctx, stop := context.WithCancel(t.Context())
	defer stop()

	clients := make([]*incrementer, 3)
	for i := range clients {
		clients[i] = &incrementer{cluster: c, node: i, counts: map[hashField]*tally{}}
		running.Go(func() { clients[i].run(ctx) })
	}
	for _, i := range rand.Perm(nodes) {
		awaitPipelines(t, clients)
		restart(i)
	}
	awaitPipelines(t, clients)
	stop()
	running.Wait()

	for _, w := range clients {
		needs.Eventually(t, w.checkTotals)
		t.Logf("through %s, %d pipelines succeeded and %d failed", name(w.node), w.succeeded.Load(), w.failed)
	}
}

// awaitPipelines waits until each client has completed another pipeline without an error.
func awaitPipelines(t *testing.T, clients []*incrementer) {
	t.Helper()
	for _, w := range clients {
		before := w.succeeded.Load()
		if !needs.Poll(startTimeout, func() bool { return w.succeeded.Load() > before }) {
			t.Fatalf("no pipeline through %s succeeds", name(w.node))
		}
	}
}

type hashField struct{ key, field string }

// incrementer pipelines increments of its own fields through one node. After a failure it uses new fields, so that an
// increment with an unknown outcome cannot hide a later one that is lost or doubled.
type incrementer struct {
	*cluster
	node      int
	counts    map[hashField]*tally
	succeeded atomic.Int64 // pipelines
	failed    int
}

func (w *incrementer) run(ctx context.Context) {
	for ctx.Err() == nil {
		if w.increment() {
			w.succeeded.Add(1)
		} else {
			pause(ctx, pollInterval)
		}
	}
}

// pick returns a random counter. A tenth are in hashes that all clients write.
func (w *incrementer) pick() hashField {
	key := fmt.Sprint(name(w.node), ":", rand.IntN(30))
	if rand.IntN(10) == 0 {
		key = fmt.Sprint("shared:", rand.IntN(20))
	}
	return hashField{key, fmt.Sprint(name(w.node), w.failed)}
}

// pipeline returns random commands, and for each the counters whose totals it replies with.
func (w *incrementer) pipeline() (commands [][]string, counters [][]hashField) {
	const script = "return {redis.call('HINCRBY', KEYS[1], ARGV[1], 1), redis.call('HINCRBY', KEYS[2], ARGV[1], 1)}"
	add := func(command []string, totals ...hashField) {
		commands = append(commands, command)
		counters = append(counters, totals)
	}

	for range 1 + rand.IntN(40) {
		a, b := w.pick(), w.pick()
		switch rand.IntN(6) {
		case 0:
			add([]string{"EVAL", script, "2", a.key, b.key, a.field}, a, b)
		case 1:
			add([]string{"MULTI"})
			add([]string{"HINCRBY", a.key, a.field, "1"})
			add([]string{"HINCRBY", b.key, b.field, "1"})
			add([]string{"EXEC"}, a, b)
		default:
			add([]string{"HINCRBY", a.key, a.field, "1"}, a)
		}
	}
	return commands, counters
}

// increment sends one pipeline, checks the replies, and reports whether all commands succeeded.
func (w *incrementer) increment() bool {
	conn, err := w.credentials.dial(w.addr(tcp, w.node, w.node))
	if err != nil {
		return false
	}
	defer conn.Close()

	commands, counters := w.pipeline()
	replies, err := redistest.Pipeline(conn, commands...)
	ok := err == nil
	for i := range commands {
		acknowledged := i < len(replies) && replies[i].Err == nil
		ok = ok && acknowledged
		for j, counter := range counters[i] {
			w.counts[counter] = cmp.Or(w.counts[counter], &tally{})
			w.counts[counter].sent++
			if acknowledged {
				w.counts[counter].acknowledged++
				w.check(commands[i][0], counter, replies[i].Values[j])
			}
		}
	}

	if !ok {
		w.failed++
	}
	return ok
}

func (w *incrementer) check(command string, counter hashField, value string) {
	want := w.counts[counter]
	total, _ := strconv.Atoi(value) // an absent field counts as zero
	if total < want.acknowledged || total > want.sent {
		w.t.Errorf("%s of %v returned %q, want %d to %d", command, counter, value, want.acknowledged, want.sent)
	}
}

// checkTotals checks every counter through another node. It returns an error if one cannot be read.
func (w *incrementer) checkTotals() error {
	conn, err := w.credentials.dial(w.addr(tcp, w.node+1, w.node+1))
	if err != nil {
		return err
	}
	defer conn.Close()

	for counter := range w.counts {
		replies, err := redistest.Pipeline(conn, []string{"HGET", counter.key, counter.field})
		if err != nil {
			return err
		}
		if err := replies[0].Err; err != nil {
			return err
		}
		w.check("HGET", counter, replies[0].Values[0])
	}
	return nil
}
