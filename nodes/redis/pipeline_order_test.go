package redis_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"dht/events"
	"dht/nodes/nodetest"
	"dht/nodes/nodetest/needs"
	"dht/nodes/redis/redistest"
)

// spreadKeys returns n keys, which belong to android, linux and mac in turn.
func spreadKeys(n int) (keys []string) {
	for i := range n {
		keys = append(keys, fmt.Sprintf("%c%d", "alm"[i%3], i))
	}
	return keys
}

// setAll returns a pipeline that stores the number of a round under each key, followed by padding.
func setAll(keys []string, padding string) func(round int) []string {
	return func(round int) (pipeline []string) {
		for _, key := range keys {
			pipeline = append(pipeline, fmt.Sprintf("SET %s %08d%s", key, round, padding))
		}
		return pipeline
	}
}

// wantNoLaterWriteFirst reads neighboring keys, of which a writer sets the first one first.
func wantNoLaterWriteFirst(t *testing.T, v *rawClient, keys []string) {
	for i := range 300 {
		first := i * 7 % (len(keys) - 1)
		later := valuesOf(v.do("GET " + keys[first+1]))[0][:8]
		earlier := valuesOf(v.do("GET " + keys[first]))[0][:8]
		if later > earlier {
			t.Fatalf("%s has the value of round %s, and %s that of round %s", keys[first+1], later, keys[first], earlier)
		}
	}
}

// No client sees a write of a pipeline before an earlier one.
func TestPipelineOrder_Writes(t *testing.T) {
	t.Parallel()
	for name, test := range map[string]struct{ writes, size int }{
		"two":            {2, 1},
		"nine":           {9, 1},
		"several groups": {300, 1},
		"too large":      {3, 17 << 10}, // to be grouped
	} {
		atOneAndThreeCopies(t, name, func(t *testing.T, s *servers) {
			keys := spreadKeys(test.writes)
			keepSending(t, s.addr("linux"), setAll(keys, strings.Repeat("x", test.size)))
			wantNoLaterWriteFirst(t, connect(t, s.addr("linux")), keys)
		})
	}
}

func TestPipelineOrder_EveryMatch(t *testing.T) {
	t.Parallel()
	c := nodetest.NewCluster(t, nodetest.Three(1, events.EveryMatch))
	c.RunClock()
	s := serve(t, c, redistest.Options{Meet: true})
	keys := spreadKeys(12)
	keepSending(t, s.addr("linux"), setAll(keys, ""))
	wantNoLaterWriteFirst(t, connect(t, s.addr("linux")), keys)
}

// No read of a pipeline takes effect before an earlier one. The reader goes through the keys against the writer's
// order, so the rounds that it sees never fall. That also holds if it reads a key twice, or watches one.
func TestPipelineOrder_Reads(t *testing.T) {
	t.Parallel()
	for name, test := range map[string]struct {
		keys, repeats int
		setup         []string
	}{
		"three":    {3, 1, nil},
		"fifty":    {50, 1, nil},
		"repeated": {20, 3, nil},
		"watching": {9, 1, []string{"WATCH other"}},
	} {
		atOneAndThreeCopies(t, name, func(t *testing.T, s *servers) {
			keys := spreadKeys(test.keys)
			keepSending(t, s.addr("mac"), func(round int) (pipeline []string) {
				for _, set := range setAll(keys, "")(round) {
					pipeline = append(pipeline, set, "CLIENT ID") // which keeps the writes from committing together
				}
				return pipeline
			})

			v := connect(t, s.addr("linux"))
			for _, command := range test.setup {
				v.do(command)
			}
			var gets strings.Builder
			for _, key := range slices.Backward(keys) {
				gets.WriteString("GET " + key + "\r\n")
			}
			for range 60 {
				v.send(strings.Repeat(gets.String(), test.repeats))
				for range test.repeats {
					var rounds []string
					for range keys {
						rounds = append(rounds, valuesOf(v.reply())...)
					}
					if len(rounds) != len(keys) || !slices.IsSorted(rounds) {
						t.Fatalf("got the rounds %q, want them to rise", rounds)
					}
				}
			}
		})
	}
}

// Two clients each set their own flag, and then read the other's. At least one of them sees it.
func TestPipelineOrder_ReadFollowsWrite(t *testing.T) {
	t.Parallel()
	atOneAndThreeCopies(t, "flags", func(t *testing.T, s *servers) {
		one, other := connect(t, s.addr("linux")), connect(t, s.addr("mac"))
		for round := range 100 {
			one.send(fmt.Sprintf("SET m%d 1\r\nGET l%[1]d\r\n", round))
			other.send(fmt.Sprintf("SET l%d 1\r\nGET m%[1]d\r\n", round))
			if got := one.reply() + other.reply() + one.reply() + other.reply(); !strings.Contains(got, "$1\r\n1") {
				t.Fatalf("round %d: got %q, want at least one flag", round, got)
			}
		}
	})
}

// The state of a connection does not keep its writes from committing together. One at a time, they would be very slow.
func TestPipelineOrder_CommitsTogether(t *testing.T) {
	t.Parallel()
	for name, setup := range map[string]string{
		"plain":           "PING",
		"watching":        "WATCH other",
		"without replies": "PING\r\nCLIENT REPLY OFF",
	} {
		s, stored := countingCluster(t, 3, "l")
		v := connect(t, s.addr("linux"))
		v.send(setup + "\r\n")
		v.reply()

		v.send(strings.Repeat("INCR l\r\nINCR m\r\n", 50) + "CLIENT REPLY ON\r\n")
		for v.reply() != "+OK\r\n" {
			if name == "without replies" {
				t.Fatal("a command has replied after CLIENT REPLY OFF")
			}
		}
		v.want("MGET l m", "*2\r\n$2\r\n50\r\n$2\r\n50\r\n")
		if n := stored.Load(); n > 20 { // a stalled machine may split a group
			t.Errorf("%s: 50 increments were stored %d times", name, n)
		}
	}
}

// At level one, the writes of a pipeline do not wait for the disk of another key's owner.
func TestPipelineOrder_LevelOne(t *testing.T) {
	t.Parallel()
	s, disk := gated(t, 1)
	v := connect(t, s.addr("mac"))
	other := connect(t, s.addr("mac"))
	v.want("DHT LEVEL one", "+OK\r\n") // and all of the pipeline is now read at once

	v.send("SET l 1\r\n" + strings.Repeat("INCR m\r\n", 8))
	<-disk.reached
	needs.Until(t, "the later writes", func() bool { return other.do("GET m") == "$1\r\n8\r\n" })
	disk.release()
}

// A pipeline's commands on healthy keys succeed although another one's owner is off.
func TestPipelineOrder_OwnerIsOff(t *testing.T) {
	t.Parallel()
	for _, count := range []int{8, 300} {
		s := cluster(t)
		v := connect(t, s.addr("mac"))
		s.Stop("linux")

		var sets, gets []string
		for _, key := range spreadKeys(count) {
			if key[0] == 'l' {
				sets = append(sets, "SET "+key+" v => -OWNEROFFLINE")
				gets = append(gets, "GET "+key+" => -OWNEROFFLINE")
			} else {
				sets = append(sets, "SET "+key+" v => +OK")
				gets = append(gets, "GET "+key+" => $1 v ")
			}
		}
		v.wantPipeline(sets...)
		v.wantPipeline(gets...)
	}
}
