package redis_test

import (
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"dht/events"
)

// together lets clients of all nodes do something at once, each with its own number.
func together(t *testing.T, s *servers, clients int, do func(v *rawClient, i int)) {
	t.Helper()
	var wait sync.WaitGroup
	for i := range clients {
		v := connect(t, s.addr([]string{"linux", "mac", "android"}[i%3]))
		wait.Go(func() { do(v, i) })
	}
	wait.Wait()
}

// What reads a value and writes what comes of it is one step, through whichever node and at every number of copies.
func TestChange_IsOneStep(t *testing.T) {
	t.Parallel()
	for _, copies := range []events.Copies{1, 3} {
		s := clusterOf(t, copies)
		const clients, each = 6, 20
		together(t, s, clients, func(v *rawClient, i int) {
			for n := range each {
				if got := v.ask("INCRBYFLOAT l1 0.5"); got[0] != '$' {
					t.Errorf("INCRBYFLOAT is answered %q", got)
				}
				v.want(fmt.Sprintf("SETBIT m1 %d 1", i*each+n), ":0\r\n")
			}
		})
		v := connect(t, s.addr("linux"))
		v.want("GET l1", "$2\r\n60\r\n")
		v.want("BITCOUNT m1", ":120\r\n")
	}
}

// Of several who want the same keys one gets all of them, and the others change nothing.
func TestMSetNX_OneGetsAll(t *testing.T) {
	t.Parallel()
	s := clusterOf(t, 3)
	for round := range 10 {
		var won atomic.Int64
		together(t, s, 6, func(v *rawClient, i int) {
			keys := []string{fmt.Sprint("l", round), fmt.Sprint("m", round), fmt.Sprint("a", round)}
			switch got := v.ask(fmt.Sprintf("MSETNX %s %d %s %d %s %d", keys[i%3], i, keys[(i+1)%3], i, keys[(i+2)%3], i)); got {
			case ":1\r\n":
				won.Add(1)
			case ":0\r\n":
			default:
				t.Errorf("MSETNX is answered %q", got)
			}
		})
		values := bulks(connect(t, s.addr("mac")).ask(fmt.Sprintf("MGET l%d m%d a%d", round, round, round)))
		if won.Load() != 1 || len(values) != 3 || values[0] != values[1] || values[1] != values[2] {
			t.Errorf("%d clients got all, and the values are %q", won.Load(), values)
		}
	}
}

// A key is renamed to one of several new ones.
func TestRenameNX_OneGetsIt(t *testing.T) {
	t.Parallel()
	s := clusterOf(t, 3)
	v := connect(t, s.addr("mac"))
	for round := range 10 {
		v.want("SET l1 v EX 100", "+OK\r\n")
		var won atomic.Int64
		together(t, s, 3, func(v *rawClient, i int) {
			switch got := v.ask(fmt.Sprintf("RENAMENX l1 m%d-%d", round, i)); got {
			case ":1\r\n":
				won.Add(1)
			case "-ERR no such key\r\n":
			default:
				t.Errorf("RENAMENX is answered %q", got)
			}
		})
		if keys := bulks(v.ask(fmt.Sprintf("KEYS m%d-*", round))); won.Load() != 1 || len(keys) != 1 {
			t.Errorf("%d clients renamed it, to %q", won.Load(), keys)
		}
		v.want("EXISTS l1", ":0\r\n")
	}
}

func TestClientKill(t *testing.T) {
	s := cluster(t)
	v, victim, other := connect(t, s.addr("linux")), connect(t, s.addr("linux")), connect(t, s.addr("linux"))
	id := strings.Trim(victim.ask("CLIENT ID"), ":\r\n")
	other.want("PING", "+PONG\r\n")
	v.want("CLIENT KILL ID "+id+" ADDR 1.2.3.4:5", ":0\r\n")
	v.want("CLIENT KILL ID "+id, ":1\r\n")
	if _, err := victim.in.ReadByte(); err == nil {
		t.Error("the victim reads something")
	}
	other.want("PING", "+PONG\r\n")
	v.want("CLIENT KILL "+v.LocalAddr().String(), "+OK\r\n") // itself
	if _, err := v.in.ReadByte(); err == nil {
		t.Error("who has killed himself reads something")
	}
}
