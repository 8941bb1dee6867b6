package redis_test

import (
	"fmt"
	"runtime"
	"slices"
	"strings"
	"testing"
	"testing/synctest"

	"dht/events"
	"dht/events/collection"
	"dht/nodes/nodetest/needs"
	"dht/nodes/redis/redistest"
)

// overflow is a script that writes its first key, and then hides that its second key is full.
const overflow = `EVAL "redis.call('hincrby',KEYS[1],'n',100) ` +
	`redis.pcall('hset',KEYS[2],'f',string.rep('x',300000))" 2 l l2`

func TestGroupCommit_RollsBackOnlyWhatMeetsAFullCollection(t *testing.T) {
	needs.Speed(t) // its scripts build megabytes
	t.Parallel()
	for _, copies := range []events.Copies{1, 3} {
		for _, entry := range []string{"linux", "mac"} {
			t.Run(fmt.Sprint(copies, " copies through ", entry), func(t *testing.T) {
				// In real time, a group that runs too long is split.
				synctest.Test(t, func(t *testing.T) { overflowInGroups(t, copies, entry) })
			})
		}
	}
}

func overflowInGroups(t *testing.T, copies events.Copies, entry string) {
	const rounds = 8
	c, stored := countingNodes(t, copies, "l")
	listeners := serveOverPipes(t, c)
	s := &servers{byName: map[string]*redistest.Server{}}
	for name, l := range listeners {
		s.byName[name] = l.server
	}
	v := listeners[entry].connect(t)
	v.want("DHT LEVEL all", "+OK\r\n")

	var lines []string
	for i := range rounds {
		lines = append(lines, fmt.Sprintf("HINCRBY l n 1 => :%d ", i+1), overflow+" => -TOOLARGE",
			"MULTI => +OK", overflow+" => +QUEUED", "EXEC => -TOOLARGE",
			"MULTI => +OK", "DEL l => +QUEUED", overflow+" => +QUEUED", "SET l2 v => +QUEUED", "EXEC => -TOOLARGE")
	}
	v.wantPipeline(lines...)

	v.wantPipeline(fmt.Sprint("HGET l n => $1 ", rounds), "EXISTS l2 => :0")
	wantRefusals(t, s, fmt.Sprint(entry, " collection-full EXEC,EVAL l2 ", 3*rounds))

	needs.Until(t, "the event of a write", func() bool { return stored.Load() > 0 })
	if stored.Load() >= rounds {
		t.Error("each increment was stored by itself")
	}
}

func TestGroupCommit_RefusedBlockPublishesNothing(t *testing.T) {
	t.Parallel()
	s := clusterWithBus(t, 1)
	subscriber := connect(t, s.addr("mac"))
	subscriber.do("SUBSCRIBE news")

	connect(t, s.addr("mac")).wantPipeline(amongHashWrites("MULTI => +OK", "PUBLISH news lost => +QUEUED",
		overflow+" => +QUEUED", "EXEC => -TOOLARGE", "PUBLISH news kept => :1")...)
	if got := bulks(subscriber.reply())[2]; got != "kept" {
		t.Errorf("got the message %q, want kept", got)
	}
}

// A collection that is decoded again is also encoded again, which shows in the allocated memory.
func TestGroupCommit_RefusesWithoutDecodingAgain(t *testing.T) {
	v := connect(t, clusterOf(t, 3).addr("linux"))
	v.fillHash("l")
	lines := slices.Repeat([]string{"HSET l b 1 => -TOOLARGE"}, 200)

	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	v.wantPipeline(lines...)
	runtime.ReadMemStats(&after)
	if each := int(after.TotalAlloc-before.TotalAlloc) / len(lines); each > collection.MaxSize/2 {
		t.Errorf("each refusal has allocated %d bytes", each)
	}
}

func TestGroupCommit_FullCollectionsReplyAsWithoutGrouping(t *testing.T) {
	t.Parallel()
	s := clusterOf(t, 3)
	padding := strings.Repeat("x", 256<<10-100)
	long := strings.Repeat("y", 100)
	for _, c := range []struct{ add, remove, read string }{
		{"HSET l %[1]s %[2]d", "HDEL l a", "HGETALL l"},
		{"SADD l %[1]s %[2]d", "SREM l a", "SMEMBERS l"},
		{"ZADD l %[2]d %[1]s", "ZREM l a", "ZRANGE l 0 -1 WITHSCORES"},
	} {
		add := func(name string, n int) string { return fmt.Sprintf(c.add, name, n) }
		refused := add("a", 9) + add(long, 0)[len("HSET l"):] // replaces one element, and adds another
		commands := []string{
			refused, add("a", 1), refused, refused, c.read, add("b", 2), refused, "STRLEN l",
			"MULTI", add("e", 6), c.read, refused, "EXEC", add("f", 7), c.read,
			"MULTI", c.remove, add("c", 3), refused, "EXEC", c.read, refused, c.remove, refused, add("d", 4), "GET l",
		}

		alone := connect(t, s.addr("mac"))
		fill := func() {
			alone.do("DEL l")
			alone.doArgs(strings.Fields(add(padding, 5))...)
		}
		fill()
		var want []string
		for _, command := range commands {
			want = append(want, alone.do(command))
		}
		if !slices.Contains(want, fullReply) {
			t.Fatalf("%s was not refused", refused)
		}

		fill()
		grouped := connect(t, s.addr("mac"))
		grouped.send(strings.Join(commands, "\r\n") + "\r\n")
		for i, command := range commands {
			if got := grouped.reply(); got != want[i] {
				short := strings.NewReplacer(padding, "...")
				t.Errorf("%d: %s: got %q, want %q", i, command, short.Replace(got), short.Replace(want[i]))
			}
		}
	}
}
