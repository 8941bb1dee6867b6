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

// A read of any size succeeds on quiet keys. A write that does not fit into a transaction is refused.
func TestSeveralKeys_LargeValues(t *testing.T) {
	t.Parallel()
	atOneAndThreeCopies(t, "large", func(t *testing.T, s *servers) {
		large := strings.Repeat("x", events.MaxValue-1000)
		v := connect(t, s.addr("linux"))
		for _, want := range []string{"+OK", "-TOOLARGE"} {
			v.send(command("MSET", "a", large, "m", large, "l", want))
			if got := v.reply(); !strings.HasPrefix(got, want) {
				t.Fatalf("MSET = %.80q, want %s", got, want)
			}
		}
		v.want("GET l", "$3\r\n+OK\r\n")

		if got := valuesOf(v.do("MGET" + strings.Repeat(" a m", 9))); !slices.Equal(got, slices.Repeat([]string{large}, 18)) {
			t.Errorf("MGET has returned %d values, or wrong ones", len(got))
		}
		v.want("EXISTS a m l2", ":2\r\n")
		v.want("DEL a m l2", ":2\r\n")
	})
}

// An MGET that is too large for a transaction returns no value that was written after it began to reply.
func TestSeveralKeys_LargeReadBesideAWriter(t *testing.T) {
	t.Parallel()
	s := cluster(t)
	v, writer := connect(t, s.addr("linux")), connect(t, s.addr("mac"))
	writer.want("SETRANGE l 999999 x", ":1000000\r\n")
	writer.want("MSET m1 1 m2 1", "+OK\r\n")

	// The node cannot read the last keys before the client has taken most of the values.
	v.send("MGET m1" + strings.Repeat(" l", 40) + strings.Repeat(" a", 1100) + " m2\r\n")
	if _, err := v.in.Peek(1); err != nil {
		t.Fatal(err)
	}
	writer.want("MSET m1 2 m2 2", "+OK\r\n")

	got := v.reply()
	if !strings.HasPrefix(got, "*1142\r\n$1\r\n1\r\n") || strings.Count(got, "\n-TRYAGAIN a key changed") != 1 {
		t.Errorf("MGET = %.20q ... %q, want the old value of m1 and an error for m2", got, got[len(got)-150:])
	}
}

// A command on thousands of keys is one transaction too.
func TestSeveralKeys_ManyKeys(t *testing.T) {
	t.Parallel()
	keys := strings.Join(slices.Concat(numbered("l%d", 600), numbered("m%d", 600)), " ")
	s := cluster(t)
	v := connect(t, s.addr("mac"))
	v.want("MSET "+strings.ReplaceAll(keys, " ", " v ")+" v", "+OK\r\n")
	v.want("EXISTS "+keys, ":1200\r\n")

	s.Stop("linux")
	v.wantPipeline("DEL "+keys+" => -OWNEROFFLINE", "EXISTS m0 m599 => :2")
}

// A write on more keys than a transaction may have is refused. A read is not.
func TestSeveralKeys_TooManyForATransaction(t *testing.T) {
	needs.Speed(t)
	t.Parallel()
	keys := numbered("m%d", txn.MaxKeys+1)
	s := cluster(t)
	v := connect(t, s.addr("mac"))
	v.want("SET m0 v", "+OK\r\n")
	for name, want := range map[string]string{"DEL": "-TOOLARGE a transaction or a script may have", "EXISTS": ":1\r\n"} {
		v.send(command(append([]string{name}, keys...)...))
		if got := v.reply(); !strings.HasPrefix(got, want) {
			t.Errorf("%s = %q, want %q", name, got, want)
		}
	}
	v.want("GET m0", "$1\r\nv\r\n")

	// The read is refused instead of counting half of a transaction.
	first, last := keys[1], keys[len(keys)-1]
	keepSending(t, s.addr("mac"), func(round int) []string {
		return []string{[]string{"MSET " + first + " v " + last + " v", "DEL " + first + " " + last}[round%2]}
	})
	for range 4 {
		v.send(command(append([]string{"EXISTS"}, keys...)...))
		if got := v.reply(); got != ":1\r\n" && got != ":3\r\n" && !strings.HasPrefix(got, "-TRYAGAIN a key changed") {
			t.Fatalf("EXISTS = %q, want both keys or neither, or TRYAGAIN", got)
		}
	}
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

	// Very many keys are handled a slice at a time. An invalid one still changes nothing.
	keys := strings.Join(numbered("k%d", 1200), " ")
	pairs := strings.ReplaceAll(keys, " ", " v ") + " v"
	v.wantPipeline("MSET "+pairs+` "" v => -ERR a key is`, "EXISTS "+keys+" => :0")
	v.wantPipeline("MSET "+pairs+" => +OK", "MGET "+keys+" => *1200 $1 v ", "DEL l1 "+keys+" => :1200")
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
			// Like a journal, it still releases locks, which may happen after the transaction's reply.
			needsSpace := write && !next.Deleted && !current.IsIntent()
			if needsSpace && s.full.Load() {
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

	v.wantPipeline("SET a 0 => +OK", "MGET a l-damaged => -CORRUPT", "MSET a 1 l-damaged 1 => -CORRUPT")
	v.want("DEL a l-damaged", ":1\r\n")
	v.want("SET l-damaged 0", "+OK\r\n")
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
