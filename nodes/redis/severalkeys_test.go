package redis_test

import (
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"dht/events"
	"dht/nodes/nodetest"
	"dht/nodes/nodetest/needs"
	"dht/nodes/redis/redistest"
	"dht/nodes/replica"
	"dht/nodes/store/storetest"
	"dht/nodes/txn"
)

// atOneAndThreeCopies runs test on a cluster whose clock runs.
func atOneAndThreeCopies(t *testing.T, name string, test func(*testing.T, *servers)) {
	for _, copies := range []events.Copies{1, 3} {
		t.Run(fmt.Sprintf("%s/copies=%d", name, copies), func(t *testing.T) {
			c := nodetest.NewCluster(t, nodetest.Three(1, copies))
			c.RunClock()
			test(t, serve(t, c, redistest.Options{Meet: true}))
		})
	}
}

// keepSending sends the pipeline of each round to addr until the test ends, and fails the test if a reply is an error.
// It returns after the first round.
func keepSending(t *testing.T, addr string, pipeline func(round int) []string) {
	v := connect(t, addr)
	send := func(round int) {
		commands := pipeline(round)
		v.send(strings.Join(commands, "\r\n") + "\r\n")
		for _, command := range commands {
			if reply := v.reply(); strings.HasPrefix(reply, "-") {
				t.Errorf("%.60s: %s", command, reply)
			}
		}
	}
	send(0)

	var stopped atomic.Bool
	var running sync.WaitGroup
	running.Go(func() {
		for round := 1; !stopped.Load(); round++ {
			send(round)
		}
	})
	t.Cleanup(func() {
		stopped.Store(true)
		running.Wait()
	})
}

// valuesOf returns the strings in the reply to an MGET.
func valuesOf(reply string) []string {
	return slices.DeleteFunc(strings.Fields(reply), func(word string) bool { return word[0] == '*' || word[0] == '$' })
}

func TestSeveralKeys_NoHalfIsSeen(t *testing.T) {
	t.Parallel()
	atOneAndThreeCopies(t, "race", func(t *testing.T, s *servers) {
		keepSending(t, s.addr("mac"), func(round int) []string {
			if round%3 == 2 {
				return []string{"DEL a l m"}
			}
			return []string{fmt.Sprintf("MSET a %[1]d l %[1]d m %[1]d", round)}
		})

		v := connect(t, s.addr("linux"))
		for range 200 {
			values := valuesOf(v.do("MGET a l m"))
			if len(values) > 0 && !slices.Equal(values, slices.Repeat(values[:1], 3)) {
				t.Fatalf("MGET = %q", values)
			}
			if count := v.do("EXISTS a l m"); count != ":0\r\n" && count != ":3\r\n" {
				t.Fatalf("EXISTS = %q", count)
			}
		}
	})
}

// Every key changes all the time, by plain writes or by transactions that do not compete with each other.
func TestSeveralKeys_BusyKeys(t *testing.T) {
	var keys []string
	for i := range 12 {
		keys = append(keys, fmt.Sprint("l", i), fmt.Sprint("m", i))
	}
	all := strings.Join(keys, " ")

	for name, write := range map[string]string{"plain": "INCR %[1]s\nINCR %[2]s", "MSET": "MSET %[1]s %[3]d %[2]s %[3]d"} {
		atOneAndThreeCopies(t, name, func(t *testing.T, s *servers) {
			for pair := range slices.Chunk(keys, 2) {
				keepSending(t, s.addr("mac"), func(round int) []string {
					return strings.Split(fmt.Sprintf(write, pair[0], pair[1], round), "\n")
				})
			}

			v := connect(t, s.addr("android"))
			for range 5 {
				if got := valuesOf(v.do("MGET " + all)); len(got) != len(keys) {
					t.Fatalf("MGET = %q", got)
				}
				v.want("MSET "+strings.Join(keys, " 0 ")+" 0", "+OK\r\n")
			}
			v.want("DEL "+all, fmt.Sprintf(":%d\r\n", len(keys)))
		})
	}
}

// Values that exceed the limits of a transaction are handled key by key, on the client's node.
func TestSeveralKeys_LargeValues(t *testing.T) {
	t.Parallel()
	atOneAndThreeCopies(t, "large", func(t *testing.T, s *servers) {
		large := strings.Repeat("x", events.MaxValue)
		v := connect(t, s.addr("linux"))
		for range 2 {
			v.send(command("MSET", "a", large, "m", large))
			if got := v.reply(); got != "+OK\r\n" {
				t.Fatalf("MSET = %.80q", got)
			}
		}

		if got := valuesOf(v.do("MGET" + strings.Repeat(" a m", 9))); !slices.Equal(got, slices.Repeat([]string{large}, 18)) {
			t.Errorf("MGET has returned %d values, or wrong ones", len(got))
		}
		v.want("EXISTS a m l", ":2\r\n")
		v.want("DEL a m l", ":2\r\n")
	})
}

// Keys that no transaction covers are written separately. A read still covers them.
func TestSeveralKeys_TooManyForATransaction(t *testing.T) {
	t.Parallel()
	var keys []string
	for i := range txn.MaxAcrossOwners {
		keys = append(keys, fmt.Sprint("l", i), fmt.Sprint("m", i))
	}
	keys = keys[:txn.MaxAcrossOwners+1]

	s := cluster(t)
	v := connect(t, s.addr("mac"))
	v.want("MSET "+strings.Join(keys, " v ")+" v", "+OK\r\n")
	v.want("EXISTS "+strings.Join(keys, " "), fmt.Sprintf(":%d\r\n", len(keys)))

	s.Stop("linux")
	v.wantPipeline("DEL " + strings.Join(keys, " ") + " => -OWNEROFFLINE")
	v.want("EXISTS m0 m1", ":0\r\n")
}

// At level one, the commands need no quorum.
func TestSeveralKeys_LevelOne(t *testing.T) {
	t.Parallel()
	s := clusterOf(t, 3)
	v := connect(t, s.addr("linux"))
	v.want("DHT LEVEL one", "+OK\r\n")
	s.Stop("mac")
	s.Stop("android")

	v.wantPipeline("MSET l1 1 l2 2 => +OK", "MGET l1 l2 => *2 $1 1 $1 2 ", "DEL l1 l2 => :2")
}

// faultyStore has a damaged value under the key l-damaged until that is written. If it is full, it stores no values.
type faultyStore struct {
	*storetest.Memory
	full atomic.Bool
}

func (s *faultyStore) Get(key []byte) (events.Record, error) {
	r, err := s.Memory.Get(key)
	if string(key) == "l-damaged" && !r.Known() {
		err = events.ErrCorrupt
	}
	return r, err
}

func (s *faultyStore) GetAll(keys [][]byte, take func(i, size int) bool, each func(int, events.Record, error)) {
	for i, key := range keys {
		r, err := s.Get(key)
		take(i, len(r.Value))
		each(i, r, err)
	}
}

func (s *faultyStore) Apply(changes []events.Change, done func(error)) {
	var refusal error
	changes = slices.Clone(changes)
	for i, c := range changes {
		changes[i].Decide = func(current events.Record) (events.Record, bool) {
			next, write := c.Decide(current)
			if write && !next.Deleted && s.full.Load() {
				refusal = events.ErrReadOnly
			}
			return next, write && refusal == nil
		}
	}
	s.Memory.Apply(changes, func(error) { done(refusal) })
}

func TestSeveralKeys_FaultyDisk(t *testing.T) {
	t.Parallel()
	c := nodetest.NewCluster(t, nodetest.Three(1, 1))
	disk := &faultyStore{Memory: storetest.NewMemory(c.Now)}
	t.Cleanup(func() { disk.Close() })
	node, err := replica.New(replica.Options{Map: c.Map, Name: "linux", Store: disk, Clock: events.NewClock(c.Now)})
	if err != nil {
		t.Fatal(err)
	}
	c.Nodes["linux"] = node
	v := connect(t, serve(t, c, redistest.Options{}).addr("mac"))

	v.wantPipeline("MGET a l-damaged => -CORRUPT")
	v.want("MSET a 1 l-damaged 1", "+OK\r\n")

	disk.full.Store(true)
	v.wantPipeline("MSET a 2 l-damaged 2 => -READONLY")
	v.wantPipeline("MGET a l-damaged => *2 $1 1 $1 1 ")
	v.want("DEL a l-damaged", ":2\r\n")
}

// The transactions of a pipeline share a commit, also across owners at one copy.
func TestSeveralKeys_CommitTogether(t *testing.T) {
	t.Parallel()
	for _, copies := range []events.Copies{1, 3} {
		s, stored := countingCluster(t, copies, "l")
		var lines []string
		for i := 10; i < 40; i++ {
			lines = append(lines,
				fmt.Sprintf("MSET l %[1]d m %[1]d => +OK", i),
				fmt.Sprintf("MGET l m => *2 $2 %[1]d $2 %[1]d ", i))
		}
		connect(t, s.addr("linux")).wantPipeline(lines...)

		// A stalled machine may split a group.
		if n := stored.Load(); n > 10 {
			t.Errorf("copies = %s: 30 MSETs were stored %d times", copies, n)
		}
	}
}

// No client sees a write of a short pipeline before an earlier one.
func TestWriteOrder_ShortPipelines(t *testing.T) {
	t.Parallel()
	for name, test := range map[string]struct{ writes, size int }{
		"two":       {2, 1},
		"eight":     {8, 1},
		"too large": {3, 17 << 10}, // to be grouped
	} {
		atOneAndThreeCopies(t, name, func(t *testing.T, s *servers) {
			keys := []string{"a0", "l1", "m2", "a3", "l4", "m5", "a6", "l7"}[:test.writes]
			padding := strings.Repeat("x", test.size)
			keepSending(t, s.addr("linux"), func(round int) (pipeline []string) {
				for _, key := range keys {
					pipeline = append(pipeline, fmt.Sprintf("SET %s %08d%s", key, round, padding))
				}
				return pipeline
			})

			v := connect(t, s.addr("linux"))
			for i := range 300 {
				first := i % (len(keys) - 1)
				later := valuesOf(v.do("GET " + keys[first+1]))[0][:8]
				earlier := valuesOf(v.do("GET " + keys[first]))[0][:8]
				if later > earlier {
					t.Fatalf("%s has the value of round %s, and %s that of round %s", keys[first+1], later, keys[first], earlier)
				}
			}
		})
	}
}

// The writes of a long pipeline do not wait for the disk of another key's owner.
func TestWriteOrder_LongPipelines(t *testing.T) {
	t.Parallel()
	s, disk := gated(t, 1)
	v := connect(t, s.addr("mac"))
	other := connect(t, s.addr("mac"))
	v.want("PING", "+PONG\r\n") // so that all of the pipeline is read at once

	v.send("SET l 1\r\n" + strings.Repeat("INCR m\r\n", 8))
	<-disk.reached
	needs.Until(t, "the later writes", func() bool { return other.do("GET m") == "$1\r\n8\r\n" })
	disk.release()
}

// A short pipeline's writes to healthy keys succeed although another one's owner is off.
func TestWriteOrder_OwnerIsOff(t *testing.T) {
	t.Parallel()
	s := cluster(t)
	v := connect(t, s.addr("mac"))
	s.Stop("linux")

	v.wantPipeline("SET a1 v => +OK", "SET m1 v => +OK", "SET a2 v => +OK", "SET l v => -OWNEROFFLINE",
		"SET m2 v => +OK", "SET a3 v => +OK", "SET m3 v => +OK", "INCR a4 => :1")
	v.want("EXISTS a1 a2 a3 a4 m1 m2 m3", ":7\r\n")
}
