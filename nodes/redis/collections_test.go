package redis_test

import (
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"testing"

	"dht/events"
	"dht/events/collection"
	"dht/nodes/nodetest"
	"dht/nodes/redis/redistest"
	"dht/nodes/tcp/resp"
)

// doArgs sends a command that may be too long to send inline, and returns its reply.
func (v *rawClient) doArgs(args ...string) string {
	v.Helper()
	var out resp.Writer
	out.Array(len(args))
	for _, arg := range args {
		out.Text(arg)
	}
	v.send(string(out.Buf))
	return v.reply()
}

// fillHash creates a hash of exactly the maximum size, with the one field "a".
func (v *rawClient) fillHash(key string) {
	v.Helper()
	value := strings.Repeat("x", collection.MaxSize-len(`{"$dht":"hash","value":{"a":""}}`))
	if got := v.doArgs("HSET", key, "a", value); got != ":1\r\n" {
		v.Fatalf("filling %s: %q", key, got)
	}
}

const fullReply = "-TOOLARGE a hash, set or sorted set is at most 256 KiB long: " +
	"remove elements, or spread them over several keys; nothing was done\r\n"

func TestCollections_AreOrdinaryValues(t *testing.T) {
	v := clientOfNewCluster(t, 1)
	v.want("SADD set a b", ":2\r\n")
	v.want("GET set", "$32\r\n"+`{"$dht":"set","value":["a","b"]}`+"\r\n")
	v.want(`SET zset '{"$dht": "zset", "value": {"b": "2", "a": "1"}}'`, "+OK\r\n")
	v.want("ZRANK zset b", ":1\r\n")
	v.want("OBJECT ENCODING zset", "$8\r\nlistpack\r\n")
	v.want("HSET hash a 1", ":1\r\n")
	v.want(`SET string '{"$dht":"hash","value":{"a":"1"}}x'`, "+OK\r\n")
	for _, kind := range []string{"string", "hash", "set", "zset"} {
		v.want("TYPE "+kind, "+"+kind+"\r\n")
		v.want("SCAN 0 COUNT 100 TYPE "+kind, fmt.Sprintf("*2\r\n$1\r\n0\r\n*1\r\n$%d\r\n%s\r\n", len(kind), kind))
	}
}

func TestCollections_AreNotEditedAsStrings(t *testing.T) {
	t.Parallel()
	for _, copies := range []events.Copies{1, 3} {
		all := clusterOf(t, copies)
		connect(t, all.addr("linux")).expect(t, "HSET hash a 1", ":1", `SET json '{"a":1}'`, "+OK")

		for _, node := range []string{"linux", "mac", "android"} {
			connect(t, all.addr(node)).expect(t,
				"APPEND hash x", "-WRONGTYPE",
				"SETRANGE hash 0 x", "-WRONGTYPE",
				"SETBIT hash 0 1", "-WRONGTYPE",
				"BITFIELD hash SET u8 0 1", "-WRONGTYPE",
				`EVAL "return redis.call('APPEND', KEYS[1], 'x')" 1 hash`, "-WRONGTYPE",
				"MULTI", "+OK",
				"APPEND hash x", "+QUEUED",
				"HINCRBY hash n 0", "+QUEUED",
				"EXEC", "*2 -WRONGTYPE Operation against a key holding the wrong kind of value :0",
				"HGET hash a", "$1 1",
			)
		}
		connect(t, all.addr("mac")).expect(t, "APPEND json x", ":8")
	}
}

func TestCollections_OverflowAbortsTransaction(t *testing.T) {
	var log logBuffer
	o := redistest.Options{Meet: true, Logger: slog.New(slog.NewTextHandler(&log, nil))}
	// With two copies these keys have different owners, and a transaction that is merely too large would be split.
	all := serve(t, nodetest.NewCluster(t, nodetest.Three(1, 2)), o)
	connect(t, all.addr("mac")).fillHash("large")
	for name := range all.byName {
		v := connect(t, all.addr(name))
		v.do("SADD members a")
		v.want("HSET large b 1", fullReply)
		v.do("MULTI")
		v.do("SREM members a")
		v.do("HSET large b 1")
		v.want("EXEC", fullReply)
		v.want(`EVAL "redis.call('srem',KEYS[1],'a') redis.pcall('hset',KEYS[2],'b',1)" 2 members large`, fullReply)
		v.want("SCARD members", ":1\r\n")
		v.want("HLEN large", ":1\r\n")
	}
	if log.count(`\"large\" is full`) == 0 {
		t.Error("the log does not name the full key")
	}
}

func TestCollections_OverflowSparesOtherClients(t *testing.T) {
	const clients, rounds = 6, 10
	all := clusterOf(t, 3)
	v := connect(t, all.addr("mac"))
	tooLong := fmt.Sprintf(`EVAL "redis.call('hset',KEYS[1],'n',string.rep('x',%d))" 1 hash`, collection.MaxSize)
	var counters []*rawClient
	for i := range clients {
		counters = append(counters, connect(t, all.addr([]string{"linux", "mac", "android"}[i%3])))
		counters[i].send(strings.Repeat("HINCRBY hash n 1\r\n"+tooLong+"\r\n", rounds))
	}
	for _, counter := range counters {
		for range rounds {
			if sum, refusal := counter.reply(), counter.reply(); sum[0] != ':' || refusal != fullReply {
				t.Fatalf("got %q and %q, want a sum and TOOLARGE", sum, refusal)
			}
		}
	}
	v.want("HINCRBY hash n 0", fmt.Sprintf(":%d\r\n", clients*rounds))
}

func TestCollections_OversizedOnlyShrinks(t *testing.T) {
	v := clientOfNewCluster(t, 1)
	v.doArgs("SET", "large", `{"$dht":"set","value":["a","`+strings.Repeat("x", collection.MaxSize)+`"]}`)
	v.want("SADD little b", ":1\r\n")
	v.want("SMOVE little large b", fullReply)
	v.want("SMOVE large little a", ":1\r\n")
	v.want("SCARD little", ":2\r\n")
}

func TestCollections_BoundWorkAndReplies(t *testing.T) {
	if testing.Short() {
		t.Skip("takes long")
	}
	v := clientOfNewCluster(t, 1)
	v.fillHash("large")
	repeated := "HMGET large" + strings.Repeat(" a", 70)
	if got := v.do(repeated); len(got) < 69*collection.MaxSize {
		t.Errorf("HMGET: got %.80q, want all 70 values", got)
	}
	v.do("MULTI")
	v.do(repeated)
	for _, step := range [][2]string{
		{"EXEC", "-TOOLARGE the replies"},
		{"HRANDFIELD large -9223372036854775808", "-ERR value is out of range"},
		{"HSCAN large 0 MATCH " + strings.Repeat("x", 2000), "-ERR the pattern is longer"},
	} {
		if got := v.do(step[0]); !strings.HasPrefix(got, step[1]) {
			t.Errorf("%.40s: got %.80q, want %q", step[0], got, step[1])
		}
	}
	v.doArgs("HSET", "large", "a", strings.Repeat("x", collection.MaxSize/2))
	got := v.do(`EVAL "for i=1,3000 do redis.call('hset',KEYS[1],'n',i) end" 1 large`)
	if !strings.Contains(got, "the script was stopped") {
		t.Errorf("a script that rewrites a large hash 3,000 times: got %q, want it stopped", got)
	}
	v.want("HLEN large", ":1\r\n")
}

func TestSets_CombinedSizeIsLimited(t *testing.T) {
	v := clientOfNewCluster(t, 1)
	member := strings.Repeat("x", 256<<10-len(`{"$dht":"set","value":[""]}`))
	v.doArgs("SADD", "large", member)
	v.want("SADD little a", ":1\r\n")
	atLimit := strings.Repeat(" large", 64)
	if got := v.do("SUNION" + atLimit); !strings.Contains(got, member) {
		t.Errorf("SUNION of exactly 16 MiB: got %.80q", got)
	}
	for _, name := range []string{"SUNION", "SINTER", "SDIFF"} {
		v.expect(t, name+atLimit+" little", "-TOOLARGE the sets of one command have at most 16 MiB")
	}
}

func TestSets_AcrossOwners(t *testing.T) {
	v := clientOfNewCluster(t, 1)
	v.do("SADD l a b")
	v.do("SADD m b c")
	v.want("SDIFF l"+strings.Repeat(" m", 1100), "*1\r\n$1\r\na\r\n")
	v.do("MULTI")
	v.do("SINTER l m")
	v.want("EXEC", "*1\r\n*1\r\n$1\r\nb\r\n")
	v.want("SMOVE l m a", ":1\r\n")
	v.want("SCARD l", ":1\r\n")
	v.want("SCARD m", ":3\r\n")
}

func TestSets_RandomMembers(t *testing.T) {
	v := clientOfNewCluster(t, 1)
	v.do("SADD set a b c d")
	distinct := func(reply string) string {
		return strings.Join(slices.Compact(slices.Sorted(slices.Values(bulks(reply)))), "")
	}
	if got := v.do("SRANDMEMBER set -200"); len(bulks(got)) != 200 || distinct(got) != "abcd" {
		t.Errorf("got %q, want 200 members with repeats", got)
	}
	if got := v.do("SRANDMEMBER set 3"); len(distinct(got)) != 3 {
		t.Errorf("got %q, want 3 distinct members", got)
	}
	if got := v.do("SPOP set 3") + v.do("SPOP set"); distinct(got) != "abcd" {
		t.Errorf("got %q, want all members", got)
	}
	v.want("EXISTS set", ":0\r\n")
}

// Other commands of a transaction see a collection whose encoding is deferred, and one that fails leaves it unchanged.
func TestCollections_WithinTransaction(t *testing.T) {
	v := clientOfNewCluster(t, 1)
	steps := [][2]string{
		{"SADD l1 a", ":1"}, {"SADD l1 b", ":1"}, {"STRLEN l1", ":32"},
		{"SADD l1 c", ":1"}, {"HSET l2 f v", ":1"},
		{"SMOVE l1 l2 a", "-WRONGTYPE Operation against a key holding the wrong kind of value"},
		{"SADD l1 a d", ":1"}, {"RENAME l1 l3", "+OK"}, {"SADD l1 a", ":1"},
		{"SADD l3 e", ":1"}, {"EXPIRE l3 100", ":1"}, {"SADD l3 f", ":1"}, {"SET l2 v", "+OK"},
	}
	want := fmt.Sprintf("*%d\r\n", len(steps))
	v.do("MULTI")
	for _, step := range steps {
		v.do(step[0])
		want += step[1] + "\r\n"
	}

	v.want("EXEC", want)
	v.want("SCARD l3", ":6\r\n")
	v.want("PERSIST l3", ":1\r\n")
	v.want("GET l2", "$1\r\nv\r\n")
}

// The size limit applies to each command, not only to the result of the transaction.
func TestCollections_OverflowInPassing(t *testing.T) {
	v := clientOfNewCluster(t, 1)
	fits := strings.Repeat("x", collection.MaxSize-len(`{"$dht":"hash","value":{"a":"","b":"1"}}`))
	for value, want := range map[string]string{"1": "*3\r\n:1\r\n:1\r\n:2\r\n", "12": fullReply} {
		v.do("MULTI")
		v.doArgs("HSET", "large", "a", fits)
		v.do("HSET large b " + value)
		v.do("HDEL large a b")
		v.want("EXEC", want)
	}
}
