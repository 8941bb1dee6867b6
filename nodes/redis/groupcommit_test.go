package redis_test

import (
	"fmt"
	"net"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"dht/events"
	"dht/nodes/nodetest"
	"dht/nodes/nodetest/needs"
	"dht/nodes/redis/redistest"
	"dht/nodes/replica"
)

// wantPipeline sends the commands at once. Each is followed by " => " and the beginning of its reply.
func (v *rawClient) wantPipeline(lines ...string) {
	v.Helper()
	var text strings.Builder
	for _, line := range lines {
		command, _, _ := strings.Cut(line, " => ")
		text.WriteString(command + "\r\n")
	}
	v.send(text.String())

	for _, line := range lines {
		command, want, _ := strings.Cut(line, " => ")
		if got := strings.ReplaceAll(v.reply(), "\r\n", " "); !strings.HasPrefix(got, want) {
			v.Errorf("%.60s: got %.80q, want %q", command, got, want)
		}
	}
}

// amongHashWrites surrounds lines with enough writes to keys of linux for all to be grouped.
func amongHashWrites(lines ...string) []string {
	for i := range 4 {
		write := fmt.Sprintf("HINCRBY l-other%d n 1 => :", i)
		lines = append(append([]string{write}, lines...), write)
	}
	return lines
}

// countingCluster is like clusterOf, and counts the values that are stored for a key.
func countingCluster(t *testing.T, copies events.Copies, key string) (*servers, *atomic.Int64) {
	c, stored := countingNodes(t, copies, key)
	return serve(t, c, redistest.Options{Meet: true}), stored
}

// countingNodes returns nodes without servers, and counts the values that are stored for a key.
func countingNodes(t *testing.T, copies events.Copies, key string) (*nodetest.Cluster, *atomic.Int64) {
	var stored atomic.Int64
	var versions sync.Map
	c := nodetest.NewCluster(t, nodetest.Three(1, copies))
	c.Notify = func(e events.Event) {
		if e.Type != events.EventPut || string(e.Key) != key {
			return
		}
		if _, seen := versions.LoadOrStore(e.Version, true); !seen {
			stored.Add(1)
		}
	}
	return c, &stored
}

func TestGroupCommit_CommitsTogether(t *testing.T) {
	t.Parallel()
	for _, copies := range []events.Copies{1, 3} {
		s, stored := countingCluster(t, copies, "l")
		for _, entry := range []string{"linux", "mac"} {
			v := connect(t, s.addr(entry))
			v.want("DHT LEVEL all", "+OK\r\n")
			v.do("DEL l")
			stored.Store(0)

			var lines []string
			for i := 0; i < 30; i += 3 {
				lines = append(lines,
					fmt.Sprintf("HINCRBY l n 1 => :%d ", i+1),
					fmt.Sprintf("SET l%d v => +OK", i),
					fmt.Sprintf(`EVAL "return redis.call('hincrby', KEYS[1], 'n', 1)" 1 l => :%d `, i+2),
					fmt.Sprintf("GET l%d => $1 v ", i),
					"MULTI => +OK", "HINCRBY l n 1 => +QUEUED", fmt.Sprintf("EXEC => *1 :%d ", i+3))
			}
			v.wantPipeline(lines...)

			needs.Until(t, "the event of a write", func() bool { return stored.Load() > 0 })
			// A stalled machine may split a group.
			if n := stored.Load(); n > 10 {
				t.Errorf("copies = %s, through %s: 30 increments were stored %d times", copies, entry, n)
			}
		}
	}
}

func TestGroupCommit_FailuresStayAlone(t *testing.T) {
	t.Parallel()
	s := clusterOf(t, 3)
	setup := connect(t, s.addr("linux"))
	setup.send(command("HSET", "l-full", "f", strings.Repeat("x", 256<<10-100)))
	setup.reply()
	setup.do("SET l-text v")

	const sha = "59b6ab2fbe0ee4b25733de0f62e6cda4899ef8e9" // of "return 7"
	increments := 0
	for _, entry := range []string{"linux", "mac"} {
		for _, lines := range [][]string{
			{"HSET l-text f v => -WRONGTYPE", "INCR l-text => -ERR value", "NOSUCH => -ERR unknown", "GET => -ERR wrong"},
			{"HSET l-full g " + strings.Repeat("x", 200) + " => -TOOLARGE", "HDEL l-full g => :0"},
			{`EVAL "return redis.call('hset', KEYS[1], 'f', string.rep('x', 300000))" 1 l-new => -TOOLARGE`},
			{`EVAL "return redis.call('del', 'l-other0')" 1 l-text => -ERR Script attempted`},
			{"EVALSHA " + sha + " 0 => -NOSCRIPT", `EVAL "return 7" 0 => :7`},
			{"MULTI => +OK", "DEL l-other0 => +QUEUED", "NOSUCH => -ERR", "EXEC => -EXECABORT"},
			{"MULTI => +OK", "DEL l-other0 => +QUEUED", "MULTI => -ERR", "DISCARD => +OK", "EXEC => -ERR"},
			{"SELECT 1 => +OK", "DEL l-other0 => :0", "SELECT 0 => +OK"},
			{"WATCH l-w => +OK", "HINCRBY l-w n 1 => :", "MULTI => +OK", "DEL l-other0 => +QUEUED", "EXEC => *-1"},
		} {
			setup.want("SCRIPT FLUSH", "+OK\r\n")
			connect(t, s.addr(entry)).wantPipeline(amongHashWrites(lines...)...)
			increments += 2
			setup.want("HINCRBY l-other0 n 0", fmt.Sprintf(":%d\r\n", increments))
		}
	}
}

// A large collection is written by itself, because an intent would hold it twice more.
func TestGroupCommit_LeavesOutLargeCollections(t *testing.T) {
	t.Parallel()
	s, stored := countingCluster(t, 3, "l-large")
	v := connect(t, s.addr("mac"))
	v.want("DHT LEVEL all", "+OK\r\n")
	v.want("HSET l-large f "+strings.Repeat("x", 20<<10), ":1\r\n")

	v.wantPipeline(amongHashWrites("HSET l-large g 1 => :1", "HSET l-small f 1 => :1", "HSET l-large h 1 => :1")...)
	needs.Until(t, "a value for each of the three writes", func() bool { return stored.Load() >= 3 })
}

func TestGroupCommit_ShowsEachCommandOnce(t *testing.T) {
	t.Parallel()
	s := clusterOf(t, 3)
	monitor := connect(t, s.addr("mac"))
	monitor.want("MONITOR", "+OK\r\n")

	lines := amongHashWrites(`EVAL "redis.call('hset', KEYS[1], 'f', string.rep('x', 300000))" 1 l => -TOOLARGE`)
	lines = amongHashWrites(amongHashWrites(lines...)...)
	connect(t, s.addr("mac")).wantPipeline(append(lines, "ECHO end => $3")...)

	shown := 0
	for line := ""; !strings.Contains(line, `"ECHO"`); line = monitor.reply() {
		shown += strings.Count(line, `"HINCRBY"`)
	}
	if want := len(lines) - 1; shown != want {
		t.Errorf("MONITOR shows %d increments, want %d", shown, want)
	}
}

// Pipelines through all nodes share a key with single commands. None fails, and readers see each pipeline's order.
func TestGroupCommit_Contention(t *testing.T) {
	t.Parallel()
	s := clusterOf(t, 3)
	const clients, rounds, writes = 6, 5, 8

	concurrently(t, s, clients, func(v *rawClient, client int) {
		number := func(key string) (n int) {
			if _, err := fmt.Sscanf(v.do("HINCRBY "+key+" n 0"), ":%d", &n); err != nil {
				t.Errorf("read %s: %v", key, err)
			}
			return n
		}

		for range rounds {
			var lines []string
			for i := range writes {
				lines = append(lines, fmt.Sprintf("HINCRBY %c%d-%d n 1 => :", "aml"[i%3], client, i))
			}
			v.wantPipeline(append(lines, "HINCRBY shared n 1 => :")...)
			v.wantPipeline("HINCRBY shared n 1 => :")

			other := (client + 1) % clients
			if later, earlier := number(fmt.Sprintf("m%d-1", other)), number(fmt.Sprintf("a%d-0", other)); later > earlier {
				t.Errorf("a later write of a pipeline is at %d, and an earlier one at %d", later, earlier)
			}
		}
	})
	connect(t, s.addr("linux")).want("HINCRBY shared n 0", fmt.Sprintf(":%d\r\n", 2*clients*rounds))
}

func TestGroupCommit_RepeatsNothingAfterUnknown(t *testing.T) {
	t.Parallel()
	c := nodetest.NewCluster(t, nodetest.Three(1, 1))
	info, err := events.EncodeInfo(c.Nodes["linux"].Info())
	if err != nil {
		t.Fatal(err)
	}
	hangsUp := fakePeer(t, info, func(net.Conn, <-chan struct{}) {})
	s := serveAt(t, "127.0.0.1:0", c.Nodes["mac"],
		redistest.Options{Peers: map[string]string{"linux": hangsUp}})

	// By itself, the read would fail with OWNEROFFLINE.
	connect(t, s.Addr().String()).wantPipeline("HINCRBY l n 1 => -UNKNOWN", "HGET l n => -UNKNOWN", "NOSUCH => -ERR",
		"MULTI => +OK", "HINCRBY l n 1 => +QUEUED", "EXEC => -UNKNOWN", "HSET m f v => :1")
}

// slowStore applies changes, but does not confirm them while gate is locked.
type slowStore struct {
	replica.Store
	gate *sync.RWMutex
}

func (s slowStore) Apply(changes []events.Change, done func(error)) {
	s.Store.Apply(changes, func(err error) {
		s.gate.RLock()
		defer s.gate.RUnlock()
		done(err)
	})
}

func TestGroupCommit_RepeatsNothingAfterAnUnconfirmedCommit(t *testing.T) {
	if testing.Short() {
		t.Skip("waits for a timeout")
	}
	t.Parallel()
	var gate sync.RWMutex
	c := nodetest.NewCluster(t, nodetest.Three(1, 3))
	c.Patience = 3 * time.Second
	for _, name := range []string{"mac", "android"} {
		c.Nodes[name].Store = slowStore{c.Nodes[name].Store, &gate}
	}
	v := connect(t, serve(t, c, redistest.Options{Timeout: c.Patience, Meet: true}).addr("linux"))
	v.want("HINCRBY l n 1", ":1\r\n") // the next write needs no prepare

	gate.Lock()
	defer gate.Unlock()
	v.wantPipeline("HINCRBY l n 1 => -UNKNOWN", "PING => -UNKNOWN", "HINCRBY l n 1 => -UNKNOWN")
}

func TestGroupCommit_NotAtLevelOne(t *testing.T) {
	t.Parallel()
	s, stored := countingCluster(t, 1, "l")
	connect(t, s.addr("linux")).wantPipeline("DHT LEVEL one => +OK", "HINCRBY l n 1 => :1", "HINCRBY l n 1 => :2")
	needs.Until(t, "a value for each write", func() bool { return stored.Load() == 2 })
}

func TestGroupCommit_NotWhileMuted(t *testing.T) {
	t.Parallel()
	v := connect(t, clusterOf(t, 3).addr("linux"))
	v.send("CLIENT REPLY SKIP\r\nHINCRBY l n 1\r\nHINCRBY l n 1\r\n")
	if got := v.reply(); got != ":2\r\n" {
		t.Errorf("got %q, want only the second reply", got)
	}
}

func TestGroupCommit_NoTransactionsWhileTracking(t *testing.T) {
	t.Parallel()
	const want = ". . !l ."
	if got := clientWithoutFeed(t, "").transcript("HSET l f 1", "HGET l f", "HSET l f 2"); got != want {
		t.Errorf("received %q, want %q", got, want)
	}
}

func TestGroupCommit_KeepsMessagesAndNotifications(t *testing.T) {
	t.Parallel()
	s := clusterWithBus(t, 1)
	listener := connect(t, s.addr("mac"))
	listener.do("SUBSCRIBE __keyspace@0__:l")
	subscriber := connect(t, s.addr("mac"))
	subscriber.do("SUBSCRIBE news")

	connect(t, s.addr("mac")).wantPipeline(amongHashWrites("PUBLISH news first => :1",
		`EVAL "return redis.call('publish', 'news', 'second')" 0 => :1`,
		"HSET l f 1 => :1", "DEL l => :1", "HSET l f 2 => :1")...)
	connect(t, s.addr("mac")).wantPipeline("DEL l m => :1", "MSET l 1 m 1 => +OK", "DEL l m => :2", "MSET l 1 m 1 => +OK")
	connect(t, s.addr("mac")).wantPipeline("DEL l => :1", "PUBLISH news last => :1")

	for v, messages := range map[*rawClient]string{listener: "set del set del set del set del", subscriber: "first second last"} {
		for want := range strings.FieldsSeq(messages) {
			if got := bulks(v.reply())[2]; got != want {
				t.Fatalf("got the message %q, want %q", got, want)
			}
		}
	}
}

// The plain commands of a client that tracks keys are grouped, and each invalidation still lies between the reply that
// has filled the cache and the reply to the write.
func TestGroupCommit_PlainCommandsWhileTracking(t *testing.T) {
	t.Parallel()
	keys := spreadKeys(12)
	var commands []string
	for _, format := range []string{"GET %s", "SET %s v", "GET %s"} {
		for _, key := range keys {
			commands = append(commands, fmt.Sprintf(format, key))
		}
	}

	replies := strings.Repeat(". ", len(keys))
	want := replies + "!" + strings.Join(slices.Sorted(slices.Values(keys)), " !") + " " + replies + replies
	if got := clientWithoutFeed(t, "").transcript(commands...); got+" " != want {
		t.Errorf("received %q, want %q", got, want)
	}
}

// A read between the writes of a client that tracks keys ends their group. Otherwise the invalidation by the next write
// would precede the read's reply, which the client would then keep.
func TestGroupCommit_ReadAmongWritesWhileTracking(t *testing.T) {
	t.Parallel()
	writes := numbered("SET m%d v", 20)
	replies := strings.Repeat(". ", len(writes))
	got := clientWithoutFeed(t, "").transcript(slices.Concat(writes, []string{"GET l", "SET l v"}, writes)...)
	if want := replies + ". !l . " + replies; got+" " != want {
		t.Errorf("received %q, want %q", got, want)
	}
}
