package redis_test

import (
	"fmt"
	"regexp"
	"strings"
	"sync"
	"testing"
	"time"

	"dht/events"
	"dht/nodes/nodetest"
	"dht/nodes/nodetest/needs"
	"dht/nodes/redis/redistest"
)

// Commands see the same value of a key through every node.
func TestCopies_ThroughAnyNode(t *testing.T) {
	t.Parallel()
	s := clusterOf(t, 3)
	names := []string{"linux", "mac", "android"}
	clients := map[string]*rawClient{}
	for _, name := range names {
		clients[name] = connect(t, s.addr(name))
	}
	for i, name := range names {
		v, next := clients[name], clients[names[(i+1)%3]]
		v.want("MSET l1 1 m1 2 a1 3", "+OK\r\n")
		next.want("MGET a1 l1 m1 x", "*4\r\n$1\r\n3\r\n$1\r\n1\r\n$1\r\n2\r\n$-1\r\n")
		next.want("EXISTS l1 m1 a1 x", ":3\r\n")
		v.want("INCRBY l1 41", ":42\r\n")
		next.want("GETSET l1 new", "$2\r\n42\r\n")
		v.want("SET l1 no NX", "$-1\r\n")
		v.want("SET l1 newer XX GET", "$3\r\nnew\r\n")
		next.want("APPEND l1 !", ":6\r\n")
		v.want("EXPIRE l1 100", ":1\r\n")
		if got := next.do("TTL l1"); !regexp.MustCompile(`^:(100|9\d)\r\n$`).MatchString(got) {
			t.Errorf("TTL: got %q, want 100 minus the elapsed seconds", got)
		}
		v.want("PERSIST l1", ":1\r\n")
		next.want("RENAME l1 m1", "+OK\r\n")
		v.want("GETDEL m1", "$6\r\nnewer!\r\n")
		next.want("DEL l1 m1 a1 x", ":1\r\n")
		v.want("SETNX a1 v", ":1\r\n")
		next.want("GETEX a1 EX 10", "$1\r\nv\r\n")
		next.want("DEL a1", ":1\r\n")
	}
}

// Concurrent INCRs through all nodes return each number once.
func TestCopies_Count(t *testing.T) {
	t.Parallel()
	withStrictTwin(t, 3, func(c twin) {
		const clients, each = 9, 50
		var outcomes redistest.Outcomes
		var seen sync.Map
		c.concurrently(clients, func(v *rawClient, _ int) {
			v.send(strings.Repeat("INCR m1\r\n", each))
			for range each {
				sum := v.reply()
				if !c.count(&outcomes, sum) {
					continue
				}
				if _, duplicate := seen.LoadOrStore(sum, true); duplicate || sum[0] != ':' {
					c.Errorf("got %q, which is a duplicate or not an integer", sum)
				}
			}
		})
		c.wantApplied(&outcomes, c.connect("linux").multiple("GET m1", 1))
	})
}

// The nodes' statistics count each get once in total, through any node and at every level.
func TestCopies_GetsCountOnce(t *testing.T) {
	t.Parallel()
	s := clusterOf(t, 3)
	writer := connect(t, s.addr("linux"))
	writer.want("DHT LEVEL all", "+OK\r\n")
	for _, set := range []string{"SET l1 1", "SET m1 2", "SET a1 3"} { // an MSET may read its keys
		writer.want(set, "+OK\r\n")
	}
	const gets = 3 * 3 * 3
	var maxExtra int64 // on a busy machine, a slow get is also sent to the other two nodes
	for _, level := range []string{"one", "quorum", "all"} {
		for _, name := range []string{"linux", "mac", "android"} {
			v := connect(t, s.addr(name))
			v.want("DHT LEVEL "+level, "+OK\r\n")
			for i, key := range []string{"l1", "m1", "a1"} {
				began := time.Now()
				if v.want("GET "+key, bulkOf(fmt.Sprint(i+1))); time.Since(began) >= 50*time.Millisecond {
					maxExtra += 2
				}
			}
		}
	}
	// An owner whose reply was not awaited may have updated only one of its two counters.
	counted := s.gets()
	if !needs.Poll(needs.Patience, func() bool { counted = s.gets(); return gets <= counted && counted <= gets+maxExtra }) {
		t.Fatalf("counted %d gets, want %d, plus at most %d for slow ones", counted, gets, maxExtra)
	}
}

// gets returns the number of gets that all nodes together have counted.
func (s *servers) gets() (counted int64) {
	for _, node := range s.cluster.Nodes {
		load := node.Info().Load
		counted += load.Took[events.OpGet].Count() - load.Beside
	}
	return counted
}

// DHT LEVEL sets how many owners must reply to a connection's commands, until RESET.
func TestCopies_Level(t *testing.T) {
	if testing.Short() {
		t.Skip("waits for nodes that are down")
	}
	t.Parallel()
	c := nodetest.NewCluster(t, nodetest.Three(1, 3))
	c.Patience = 2 * time.Second
	s := serve(t, c, redistest.Options{Meet: true})
	v, other := connect(t, s.addr("linux")), connect(t, s.addr("linux"))
	v.want("DHT LEVEL two", "-ERR level \"two\" is not one, quorum or all\r\n")
	v.want("DHT LEVEL", "-ERR wrong number of arguments for 'dht level' command\r\n")
	v.want("DHT LEVEL ALL", "+OK\r\n")
	v.want("SET l1 v", "+OK\r\n")
	s.Stop("mac")
	const fromSecondOwner = "-OWNEROFFLINE android reports: too few of the nodes linux, android, mac "
	if got := v.do("SET l2 v"); !strings.HasPrefix(got, fromSecondOwner) {
		t.Errorf("SET with one owner down: got %q, want OWNEROFFLINE from android", got)
	}
	if got := v.do("GET l1"); !strings.HasPrefix(got, "-OWNEROFFLINE ") {
		t.Errorf("GET with one owner down: got %q, want OWNEROFFLINE", got)
	}
	other.want("SET l2 v", "+OK\r\n")
	v.want("RESET", "+RESET\r\n")
	v.want("GET l2", "$1\r\nv\r\n")
	s.Stop("android")
	if got := v.do("SET l2 w"); !strings.HasPrefix(got, "-") {
		t.Errorf("SET with two owners down: got %q, want an error", got)
	}
	v.want("DHT LEVEL one", "+OK\r\n")
	v.want("INCR l3", ":1\r\n")
	v.want("GET l3", "$1\r\n1\r\n")
}

// Values of the maximum size can be pipelined, even when a command both sends one and returns one.
func TestCopies_LongValues(t *testing.T) {
	needs.Speed(t)
	t.Parallel()
	s := clusterOf(t, 3)
	long := func(i int) string { return strings.Repeat(string(rune('a'+i%26)), events.MaxValue) }
	const keys = 12
	for _, name := range []string{"linux", "mac"} {
		v := connect(t, s.addr(name))
		for round, words := range [][]string{{"SET"}, {"GETSET"}, {"GET"}, {"GETDEL"}} {
			var sending sync.WaitGroup
			sending.Go(func() {
				for i := range keys {
					words := append(words[:1:1], fmt.Sprint("l", i))
					if round < 2 {
						words = append(words, long(i+round))
					}
					v.send(command(words...))
				}
			})
			for i := range keys {
				want := fmt.Sprintf("$%d\r\n%s\r\n", events.MaxValue, long(i+min(round, 2)-1))
				if round == 0 {
					want = "+OK\r\n"
				}
				if got := v.reply(); got != want {
					t.Fatalf("%s %d through %s: got %.60q, want %.60q", words[0], i, name, got, want)
				}
			}
			sending.Wait()
		}
	}
}
