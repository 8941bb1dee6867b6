package redis_test

import (
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"dht/events"
	"dht/nodes/redis/redistest"
)

// concurrently calls do for the given number of clients at once, spread over all nodes.
func concurrently(t *testing.T, s *servers, clients int, do func(v *rawClient, i int)) {
	t.Helper()
	concurrentlyThrough(func(node string) *rawClient { return connect(t, s.addr(node)) }, clients, do)
}

func concurrentlyThrough(connect func(node string) *rawClient, clients int, do func(v *rawClient, i int)) {
	var wait sync.WaitGroup
	for i := range clients {
		v := connect([]string{"linux", "mac", "android"}[i%3])
		wait.Go(func() { do(v, i) })
	}
	wait.Wait()
}

// A read-modify-write command is atomic, through any node and with any number of copies.
func TestChange_IsAtomic(t *testing.T) {
	t.Parallel()
	for _, copies := range []events.Copies{1, 3} {
		withStrictTwin(t, copies, func(c twin) {
			const clients, each = 6, 20
			var added, set redistest.Outcomes
			c.concurrently(clients, func(v *rawClient, i int) {
				for n := range each {
					if got := v.do("INCRBYFLOAT l1 0.5"); c.count(&added, got) && got[0] != '$' {
						c.Errorf("INCRBYFLOAT: got %q, want a number", got)
					}
					if got := v.do(fmt.Sprintf("SETBIT m1 %d 1", i*each+n)); c.count(&set, got) && got != ":0\r\n" {
						c.Errorf("SETBIT: got %q, want 0", got)
					}
				}
			})

			v := c.connect("linux")
			c.wantApplied(&added, v.multiple("GET l1", 0.5))
			c.wantApplied(&set, v.multiple("BITCOUNT m1", 1))
		})
	}
}

// Of several concurrent MSETNX for the same keys, one sets them all and the others change nothing.
func TestMSetNX_OneWinner(t *testing.T) {
	t.Parallel()
	s := clusterOf(t, 3)
	for round := range 10 {
		var won atomic.Int64
		concurrently(t, s, 6, func(v *rawClient, i int) {
			keys := []string{fmt.Sprint("l", round), fmt.Sprint("m", round), fmt.Sprint("a", round)}
			switch got := v.do(fmt.Sprintf("MSETNX %s %d %s %d %s %d", keys[i%3], i, keys[(i+1)%3], i, keys[(i+2)%3], i)); got {
			case ":1\r\n":
				won.Add(1)
			case ":0\r\n":
			default:
				t.Errorf("MSETNX: got %q, want 0 or 1", got)
			}
		})
		values := bulks(connect(t, s.addr("mac")).do(fmt.Sprintf("MGET l%d m%d a%d", round, round, round)))
		if won.Load() != 1 || len(values) != 3 || values[0] != values[1] || values[1] != values[2] {
			t.Errorf("%d clients succeeded and the values are %q, want 1 and three equal values", won.Load(), values)
		}
	}
}

// Of several concurrent RENAMENX of one key, only one succeeds.
func TestRenameNX_OneWinner(t *testing.T) {
	t.Parallel()
	s := clusterOf(t, 3)
	v := connect(t, s.addr("mac"))
	for round := range 10 {
		v.want("SET l1 v EX 100", "+OK\r\n")
		var won atomic.Int64
		concurrently(t, s, 3, func(v *rawClient, i int) {
			switch got := v.do(fmt.Sprintf("RENAMENX l1 m%d-%d", round, i)); got {
			case ":1\r\n":
				won.Add(1)
			case "-ERR no such key\r\n":
			default:
				t.Errorf("RENAMENX: got %q, want 1 or no such key", got)
			}
		})
		if keys := bulks(v.do(fmt.Sprintf("KEYS m%d-*", round))); won.Load() != 1 || len(keys) != 1 {
			t.Errorf("%d clients renamed the key, to %q; want 1", won.Load(), keys)
		}
		v.want("EXISTS l1", ":0\r\n")
	}
}

// Of several concurrent commands that take one key or create one, only one succeeds, even if the value is nearly
// too large for a transaction.
func TestTwoKeys_OneWinner(t *testing.T) {
	t.Parallel()
	s := clusterOf(t, 3)
	v := connect(t, s.addr("mac"))
	for _, size := range []int{1, events.MaxValue - 1000} {
		for _, format := range []string{"RENAME l0 m%d", "RENAMENX l0 m%d", "COPY l%d m0"} {
			v.do("DEL m0 m1 m2")
			for i := range 3 {
				v.want(fmt.Sprintf("SETRANGE l%d %d v", i, size-1), fmt.Sprintf(":%d\r\n", size))
			}

			var won atomic.Int64
			concurrently(t, s, 3, func(v *rawClient, i int) {
				switch got := v.do(fmt.Sprintf(format, i)); got {
				case "+OK\r\n", ":1\r\n":
					won.Add(1)
				case "-ERR no such key\r\n", ":0\r\n":
				default:
					t.Errorf("%s with %d bytes: got %q", format, size, got)
				}
			})
			if targets := v.do("EXISTS m0 m1 m2"); won.Load() != 1 || targets != ":1\r\n" {
				t.Errorf("%s with %d bytes: %d clients succeeded, and %q targets exist", format, size, won.Load(), targets)
			}
		}
	}
}

func TestClientKill(t *testing.T) {
	s := cluster(t)
	v, victim, other := connect(t, s.addr("linux")), connect(t, s.addr("linux")), connect(t, s.addr("linux"))
	id := strings.Trim(victim.do("CLIENT ID"), ":\r\n")
	other.want("PING", "+PONG\r\n")
	v.want("CLIENT KILL ID "+id+" ADDR 1.2.3.4:5", ":0\r\n")
	v.want("CLIENT KILL ID "+id, ":1\r\n")
	if _, err := victim.in.ReadByte(); err == nil {
		t.Error("the killed connection is still open")
	}
	other.want("PING", "+PONG\r\n")
	v.want("CLIENT KILL "+v.LocalAddr().String(), "+OK\r\n") // itself
	if _, err := v.in.ReadByte(); err == nil {
		t.Error("the connection is still open after killing itself")
	}
}
