package redis_test

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"

	"dht/events"
	"dht/nodes/nodetest"
	"dht/nodes/nodetest/needs"
	"dht/nodes/redis/redistest"
)

// The commands of a transaction are atomic, through any node and with any number of copies.
func TestMulti_IsAtomic(t *testing.T) {
	t.Parallel()
	for _, copies := range []events.Copies{1, 3} {
		withStrictTwin(t, copies, func(c twin) {
			const clients, each = 6, 20
			var outcomes redistest.Outcomes
			c.concurrently(clients, func(v *rawClient, _ int) {
				for range each {
					v.send("MULTI\r\nINCR l1\r\nINCR l1\r\nGET l1\r\nEXEC\r\n")
					for _, want := range []string{"+OK\r\n", "+QUEUED\r\n", "+QUEUED\r\n", "+QUEUED\r\n"} {
						if got := v.reply(); got != want {
							c.Errorf("got %q, want %q", got, want)
						}
					}
					if got := v.reply(); c.count(&outcomes, got) && !showsTwoIncrements(got) {
						c.Errorf("EXEC: got %q, which shows another client's write in between", got)
					}
				}
			})
			c.wantApplied(&outcomes, c.connect("linux").multiple("GET l1", 2))
		})
	}
}

// showsTwoIncrements reports whether reply is that of INCR, INCR and GET on an even number.
func showsTwoIncrements(reply string) bool {
	var first int
	if _, err := fmt.Sscanf(reply, "*3\r\n:%d", &first); err != nil || first%2 == 0 {
		return false
	}
	sum := strconv.Itoa(first + 1)
	return reply == fmt.Sprintf("*3\r\n:%d\r\n:%s\r\n$%d\r\n%s\r\n", first, sum, len(sum), sum)
}

// Nothing is executed before EXEC, and nothing at all if a command was rejected while queueing.
func TestMulti_AllOrNothing(t *testing.T) {
	t.Parallel()
	s := clusterOf(t, 3)
	v, other := connect(t, s.addr("mac")), connect(t, s.addr("linux"))
	other.want("MSET l1 1 m1 1", "+OK\r\n")
	for _, wrong := range []string{"NOSUCH", "GET", "MONITOR", "SUBSCRIBE x", "UNWATCH x",
		`DHT put '{"key":"l1","value":"2"}'`} {
		v.want("MULTI", "+OK\r\n")
		v.want("SET l1 2", "+QUEUED\r\n")
		if got := v.do(wrong); !strings.HasPrefix(got, "-ERR ") {
			t.Errorf("%s: got %q, want ERR", wrong, got)
		}
		v.want("EXEC", "-EXECABORT Transaction discarded because of previous errors.\r\n")
		v.want("GET l1", "$1\r\n1\r\n")
	}
	for _, end := range []string{"DISCARD", "RESET", "EXEC x", "QUIT"} {
		v.want("MULTI", "+OK\r\n")
		v.want("MULTI", "-ERR MULTI calls can not be nested\r\n")
		v.want("WATCH l1", "-ERR WATCH inside MULTI is not allowed\r\n")
		v.want("SET l1 2", "+QUEUED\r\n")
		other.want("GET l1", "$1\r\n1\r\n")
		v.do(end)
		other.want("GET l1", "$1\r\n1\r\n")
	}
	v = connect(t, s.addr("mac"))
	v.want("EXEC", "-ERR EXEC without MULTI\r\n")
	v.want("DISCARD", "-ERR DISCARD without MULTI\r\n")
	v.want("MULTI", "+OK\r\n")
	v.want("EXEC", "*0\r\n")
}

// A MULTI may use any keys. Keys that cannot change atomically together are split into separate transactions.
func TestMulti_SeveralKeys(t *testing.T) {
	t.Parallel()
	for _, copies := range []events.Copies{1, 3} {
		v := connect(t, clusterOf(t, copies).addr("mac"))
		v.want("MULTI", "+OK\r\n")
		want := "*12\r\n"
		for _, one := range [][2]string{{"SET l1 1", "+OK"}, {"SET m1 1", "+OK"}, {"INCR l1", ":2"}, {"INCR m1", ":2"},
			{"PING", "+PONG"}, {"MGET l1 m1 a1", "*3\r\n$1\r\n2\r\n$1\r\n2\r\n$-1"}, {"INCR a1", ":1"}, {"APPEND a1 x", ":2"},
			{"INCR a1", "-ERR value is not an integer or out of range"}, {"RENAME l1 l2", "+OK"}, {"DBSIZE", ":3"},
			{"GET l2", "$1\r\n2"}} {
			v.want(one[0], "+QUEUED\r\n")
			want += one[1] + "\r\n"
		}
		v.want("EXEC", want)
		v.want("MGET l1 l2 m1 a1", "*4\r\n$-1\r\n$1\r\n2\r\n$1\r\n2\r\n$2\r\n1x\r\n")
		v.want("WATCH l1 m1", "+OK\r\n")
		v.want("MULTI", "+OK\r\n")
		v.want("SET l1 x", "+QUEUED\r\n")
		v.want("EXEC", "*1\r\n+OK\r\n")
		v.want("GET l1", "$1\r\nx\r\n")
	}
}

// As in Redis, a command that fails during EXEC returns its error among the replies, and the others are executed.
func TestMulti_Replies(t *testing.T) {
	t.Parallel()
	v := connect(t, clusterOf(t, 3).addr("android"))
	v.want("MULTI", "+OK\r\n")
	var want strings.Builder
	want.WriteString("*15\r\n")
	for _, one := range [][2]string{{"SET l1 x EX 100", "+OK"}, {"INCR l1", "-ERR value is not an integer or out of range"},
		{"APPEND l1 yz", ":3"}, {"GETRANGE l1 1 1", "$1\r\ny"}, {"SETRANGE l1 0 a", ":3"}, {"TTL l1", ":100"},
		{"SETBIT l1 0 0", ":0"}, {"GET l1", "$3\r\nayz"}, {"MGET l1", "*1\r\n$3\r\nayz"}, {"DEL l1", ":1"}, {"EXISTS l1", ":0"},
		{"INCRBYFLOAT l1 1.5", "$3\r\n1.5"}, {"PING", "+PONG"}, {"SELECT 1", "+OK"},
		{"GET l1", "$-1"}} {
		v.want(one[0], "+QUEUED\r\n")
		want.WriteString(one[1] + "\r\n")
	}
	v.want("EXEC", want.String())
	v.want("SELECT 0", "+OK\r\n")
	v.want("GET l1", "$3\r\n1.5\r\n")
	v.want("MULTI", "+OK\r\n")
	v.want("EXEC", "*0\r\n")
}

// Of several clients that watch a key, only one succeeds in changing it.
func TestWatch_OneWinner(t *testing.T) {
	t.Parallel()
	s := clusterOf(t, 3)
	for range 5 {
		var won atomic.Int64
		clients := make([]*rawClient, 3)
		for i, name := range []string{"linux", "mac", "android"} {
			clients[i] = connect(t, s.addr(name))
			clients[i].want("WATCH l1", "+OK\r\n")
		}
		for _, v := range clients {
			v.want("MULTI", "+OK\r\n")
			v.want("INCR l1", "+QUEUED\r\n")
		}
		concurrently(t, s, 3, func(_ *rawClient, i int) {
			switch got := clients[i].do("EXEC"); {
			case strings.HasPrefix(got, "*1\r\n:"):
				won.Add(1)
			case got != "*-1\r\n":
				t.Errorf("EXEC: got %q, want a number or nil", got)
			}
		})
		if won.Load() != 1 {
			t.Errorf("%d clients changed the key, want 1", won.Load())
		}
	}
	connect(t, s.addr("mac")).want("GET l1", "$1\r\n5\r\n")
}

// A command in a transaction may have more keys than fit into one request.
func TestMulti_VeryManyKeys(t *testing.T) {
	t.Parallel()
	setMany(t, connect(t, clusterOf(t, 1).addr("mac")))
	setMany(t, connect(t, clusterOf(t, 3).addr("mac")))
}

func setMany(t *testing.T, v *rawClient) {
	var pairs strings.Builder
	for i := range 2000 {
		fmt.Fprintf(&pairs, " l%d v", i)
	}
	v.send("MULTI\r\nMSET" + pairs.String() + "\r\nEXEC\r\nDBSIZE\r\n")
	for _, want := range []string{"+OK\r\n", "+QUEUED\r\n", "*1\r\n+OK\r\n", ":2000\r\n"} {
		if got := v.reply(); !strings.HasPrefix(got, want) {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}

// Commands in another database do not affect database 0.
func TestSelect_AnotherDatabase(t *testing.T) {
	needs.Programs(t, "redis-cli")
	s := cluster(t)
	const absent = "$-1\r\n"
	v := connect(t, s.addr("mac"))
	v.want("SET l1 v", "+OK\r\n")
	v.send("SELECT 1\r\nSET l1 w\r\nDEL l1\r\nFLUSHDB\r\nGET l1\r\nPING\r\nSELECT x\r\nGET l1\r\nSELECT 0\r\nGET l1\r\n")
	for _, want := range []string{"+OK\r\n", "+OK\r\n", ":1\r\n", "+OK\r\n", absent, "+PONG\r\n",
		"-ERR value is not an integer or out of range\r\n", absent, "+OK\r\n", "$1\r\nv\r\n"} {
		if got := v.reply(); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
	v.want("SELECT 16", "-ERR DB index is out of range\r\n") // as in Redis, the selection is unchanged
	v.want("GET l1", "$1\r\nv\r\n")
	v.do("SELECT 15")
	v.want("GET l1", absent)
	v.want("RESET", "+RESET\r\n")
	v.want("GET l1", "$1\r\nv\r\n")
	if got := run(t, "", "redis-cli", s.addr("linux"), "-n", "1", "SET", "l1", "w"); !strings.Contains(got, "OK") {
		t.Errorf("redis-cli -n 1 printed %q, want OK", got)
	}
	v.want("MGET l1 redis-db1/l1", "*2\r\n$1\r\nv\r\n$1\r\nw\r\n")
}

// A command with several keys changes none when one of them is refused.
func TestServer_AllOrNoneIsRefused(t *testing.T) {
	v := connect(t, cluster(t).addr("mac"))
	v.want("MSET l1 1 m1 1", "+OK\r\n")
	many := strings.Repeat("l2 v ", 600)
	long := strings.Repeat("k", 1025)
	for _, command := range []string{`MSET l1 2 "" 2`, `MSET "" 2 l1 2`, "MSET m1 2 " + long + " 2", `DEL l1 ""`, "UNLINK m1 " + long,
		"MSET l1 2 " + many + `"" 2`, "DEL l1 " + many + `""`} {
		if got := v.do(command); !strings.HasPrefix(got, "-ERR a key is 1 to 1024 bytes long") {
			t.Errorf("%.40s: got %q, want an error about the key length", command, got)
		}
	}
	v.send(fmt.Sprintf("*5\r\n$4\r\nMSET\r\n$2\r\nl1\r\n$1\r\n2\r\n$2\r\nm1\r\n$1040385\r\n%s\r\n", strings.Repeat("x", 1040385)))
	if got := v.reply(); !strings.HasPrefix(got, "-TOOLARGE a value is at most 1040384 bytes long") {
		t.Errorf("got %q, want TOOLARGE", got)
	}
	v.want("MGET l1 m1 l2", "*3\r\n$1\r\n1\r\n$1\r\n1\r\n$-1\r\n")
}

// Keys with the same owners are written and read atomically, so no client sees half a transfer.
func TestMulti_KeysOfOneOwner(t *testing.T) { transfer(t, clusterOf(t, 1)) }

func TestMulti_KeysOfThreeOwners(t *testing.T) {
	t.Parallel()
	transfer(t, clusterOf(t, 3))
}

func transfer(t *testing.T, s *servers) {
	connect(t, s.addr("mac")).want("MSET l1 100 l2 100", "+OK\r\n")
	const move = `EVAL "redis.call('decrby',KEYS[1],ARGV[1]) return redis.call('incrby',KEYS[2],ARGV[1])" 2 l1 l2 3`
	concurrently(t, s, 6, func(v *rawClient, i int) {
		for range 20 {
			switch i % 3 {
			case 0:
				v.do(move)
				continue
			case 1:
				v.send("MULTI\r\nINCRBY l1 5\r\nDECRBY l2 5\r\nEXEC\r\n")
			default:
				v.send("MULTI\r\nGET l1\r\nGET l2\r\nEXEC\r\n")
			}
			for range 3 {
				v.reply()
			}
			one, other := 0, 0
			got := strings.NewReplacer("$2\r\n", ":", "$3\r\n", ":", "$1\r\n", ":", "$4\r\n", ":").Replace(v.reply())
			if _, err := fmt.Sscanf(got, "*2\r\n:%d\r\n:%d", &one, &other); err != nil || one+other != 200 {
				t.Errorf("EXEC: got %q, %v; want a sum of 200", got, err)
			}
		}
	})
}

// A transaction on keys that are moving to another owner sees their current values and succeeds.
func TestMulti_YetToMove(t *testing.T) {
	t.Parallel()
	c := nodetest.NewCluster(t, nodetest.Three(1, 1))
	before := serve(t, c, redistest.Options{})
	connect(t, before.addr("linux")).want("MSET l1 1 l2 2 l3 3", "+OK\r\n")
	before.Close()
	c.Change(nodetest.Swapped(2)) // keys that begin with l now belong to mac
	s := serve(t, c, redistest.Options{Meet: true})
	for i, name := range []string{"linux", "mac", "android"} {
		v := connect(t, s.addr(name))
		v.send("MULTI\r\nINCR l1\r\nINCR l2\r\nDEL l3\r\nEXEC\r\n")
		for range 4 {
			v.reply()
		}
		if got, want := v.reply(), fmt.Sprintf("*3\r\n:%d\r\n:%d\r\n:%d\r\n", i+2, i+3, max(0, 1-i)); got != want {
			t.Errorf("EXEC through %s: got %q, want %q", name, got, want)
		}
	}
}

// The total size of a transaction's replies is limited. Beyond the limit, the transaction is refused.
func TestMulti_LongReplies(t *testing.T) {
	needs.Speed(t)
	v := connect(t, cluster(t).addr("linux"))
	long := strings.Repeat("x", 1_000_000)
	v.send(fmt.Sprintf("*5\r\n$4\r\nMSET\r\n$2\r\nl1\r\n$%d\r\n%s\r\n$2\r\nm1\r\n$1\r\n1\r\n", len(long), long))
	v.reply()
	for _, command := range []string{"GET l1", "MGET" + strings.Repeat(" l1", 20), "MGET l1 m1"} {
		v.wantExec("-TOOLARGE the replies of a transaction", append(slices.Repeat([]string{command}, 20), "INCR m1")...)
	}
	v.want("GET m1", "$1\r\n1\r\n")
}

// Server commands work inside MULTI, because redis-py wraps every pipeline in a transaction.
func TestMulti_CommandsAboutTheServer(t *testing.T) {
	v := connect(t, cluster(t).addr("mac"))
	v.want("MULTI", "+OK\r\n")
	for _, command := range []string{"INCR l1", "PUBSUB NUMPAT", "SCRIPT EXISTS none", "UNWATCH", "INCR l1"} {
		v.want(command, "+QUEUED\r\n")
	}
	v.want("EXEC", "*5\r\n:1\r\n:0\r\n*1\r\n:0\r\n+OK\r\n:2\r\n")
}

// A block that lacks a command must not commit the others.
func TestMulti_TooLongAborts(t *testing.T) {
	t.Parallel()
	v := connect(t, cluster(t).addr("linux"))
	v.want("MULTI", "+OK\r\n")
	var last string
	for range 19 {
		last = v.doArgs("SET", "l1", strings.Repeat("x", 900_000))
	}
	if !strings.HasPrefix(last, "-TOOLARGE the commands of a transaction") {
		t.Errorf("the last command: got %q, want a refusal", last)
	}
	v.expect(t, "EXEC", "-EXECABORT", "EXISTS l1", ":0")
}
