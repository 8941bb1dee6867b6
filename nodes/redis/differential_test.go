package redis_test

import (
	"flag"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"dht/events"
	"dht/nodes/nodetest"
	"dht/nodes/nodetest/needs"
	"dht/nodes/redis/redistest"
)

var (
	randomCommands = flag.Int("commands", 3000, "compare this `number` of random commands with redis-server")
	randomSeed     = flag.Uint64("seed", 1, "the `seed` of those commands")
)

// commandTemplates are expanded by replacing each word that is in templateWords. String commands on collections are
// left out, because they differ by design. So are counts that would make a reply random.
const commandTemplates = `HSET hash name value, HSET hash name value name value name value, HSET hash name value name,
	HMSET hash name value name value, HSETNX hash name value, HGET hash name, HMGET hash name name name, HGETALL hash,
	HKEYS hash, HVALS hash, HLEN hash, HEXISTS hash name, HSTRLEN hash name, HDEL hash name name, HGET hash,
	HINCRBY hash name value, HINCRBYFLOAT hash name value, HSCAN hash cursor scan scan, HRANDFIELD hash all,
	HRANDFIELD hash all WITHVALUES, HRANDFIELD hash all x, HRANDFIELD none, HRANDFIELD none -3,
	SADD set name, SADD set name name name, SADD set name name name name, SREM set name name, SMEMBERS set, SCARD set,
	SISMEMBER set name, SMISMEMBER set name name, SSCAN set 0 COUNT 99 scan, SPOP set all, SPOP set -1, SPOP none,
	SRANDMEMBER set all, SRANDMEMBER none, SMOVE set set name, SUNION set set, SINTER set set, SDIFF set set set,
	ZADD zset score name, ZADD zset score name score name score name, ZADD zset score name score name,
	ZADD zset flag score name, ZADD zset flag flag score name, ZADD zset flag flag score name score name,
	ZINCRBY zset score name, ZREM zset name name, ZSCORE zset name, ZMSCORE zset name name, ZCARD zset,
	ZCOUNT zset bound bound, ZRANK zset name, ZREVRANK zset name, ZRANGE zset 0 -1 WITHSCORES,
	ZRANGE zset rank rank option option, ZRANGE zset bound bound BYSCORE option option, ZREVRANGE zset rank rank option,
	ZRANGEBYSCORE zset bound bound option option, ZREVRANGEBYSCORE zset bound bound option, ZSCAN zset cursor scan,
	ZREMRANGEBYSCORE zset bound bound, ZREMRANGEBYRANK zset rank rank, ZPOPMIN zset, ZPOPMAX zset, ZPOPMIN zset rank,
	ZPOPMAX zset rank, ZADD words 0 name, ZREM words name, ZRANGE words lex lex BYLEX option,
	TYPE key, EXISTS key, DEL key, SET any text, COPY key any REPLACE, EXPIREAT key 9999999999, EXPIRETIME key`

// stringTemplates add strings, expiry times and errors to pipelines. No reply depends on the time of day.
const stringTemplates = `GET string, GET string, SET string value, SET string value mode, SET string value mode,
	INCR string, INCRBY string value, APPEND string name, STRLEN string, GETDEL string, GETSET string value,
	SETNX string value, MGET string string none, MSET string value string value, DEL string key, EXISTS string key,
	EXPIREAT expiring time when, EXPIRETIME expiring, PERSIST expiring, EXPIRE expiring -1, GETEX string PERSIST,
	SET session value, GET session, EXPIRE session 99999, EXPIRE session 99999 NX, EXPIRE session x, PERSIST session,
	HSET cart name value, EXPIRE cart 99999, PERSIST cart, HGET string name, PING, ECHO name`

// writeTemplates make long runs of commands that can commit together.
const writeTemplates = `HSET hash name value, HINCRBY hash n 1, HDEL hash name, SADD set name, ZINCRBY zset 1 name`

// pipelineScripts wrap a command. Most of them fail, before or after it has run.
var pipelineScripts = []string{
	"return redis.pcall(unpack(ARGV))",
	"return redis.call(unpack(ARGV))",
	"redis.pcall(unpack(ARGV)) return redis.pcall(unpack(ARGV))",
	"redis.pcall(unpack(ARGV)) return redis.error_reply('MINE failed')",
	"redis.pcall(unpack(ARGV)) error('failed')",
	"error('failed')",
}

// templateKeys are the words of expanded templates that are keys.
var templateKeys = strings.Fields("h1 h2 s1 s2 z1 z2 any none words t1 t2 session cart")

// templateWords lists the alternatives for each placeholder.
var templateWords = map[string]string{
	"hash":   "h1|h1|h2|h2|any",
	"set":    "s1|s1|s2|s2|any",
	"zset":   "z1|z1|z2|z2|any",
	"key":    "h1|h2|s1|s2|z1|z2|any|any|any",
	"name":   `a|b|c|ab|7|-2|""|é|"\xff\x00"|base64:YQ==|"q\"\\\n"|$dht`,
	"value":  `0|1|-5|42|0.1|2.5e3|9223372036854775807|-9223372036854775808|inf|01|name`,
	"score":  `0|-0|1|1|2|-3|+4|0.1|1.5|.5|1e-7|1e17|1e300|1700000000123|1700000000.123456|inf|-inf|nan|1e999|1_0|""`,
	"bound":  `-inf|+inf|-inf|+inf|(1|(0|(2|(inf|(|score|score`,
	"rank":   "0|0|1|2|5|-1|-1|-2|-9|9223372036854775807|x",
	"lex":    "-|+|-|+|[a|(a|[b|(c|[|a",
	"flag":   "NX|XX|GT|LT|CH|incr",
	"option": "|||WITHSCORES|withscores|REV|LIMIT rank rank|LIMIT rank rank|LIMIT",
	"cursor": "0|0|0|0|x",
	"scan":   "||MATCH a*|MATCH ?|COUNT 100|COUNT 0|TYPE x",
	"all":    "0|99|99|x",

	"string":   "t1|t2",
	"expiring": "string|key",
	"mode":     "NX|XX|GET|KEEPTTL|EXAT time|NX XX",
	"time":     "9999999990|9999999995|9999999999|1|x",
	"when":     "|||NX|XX|GT|LT",
}

// comparison sends the same random commands to dht and to Redis.
type comparison struct {
	*testing.T
	random     *rand.Rand
	dht, redis *rawClient
	sent       int
}

func (c *comparison) expand(template string) string {
	words := strings.Fields(template)
	for i, word := range words {
		if list, ok := templateWords[word]; ok {
			words[i] = c.choose(strings.Split(list, "|"))
		}
	}
	return strings.Join(words, " ")
}

func (c *comparison) choose(templates []string) string {
	return c.expand(templates[c.random.IntN(len(templates))])
}

// next returns a random command, perhaps within a script, and whether the order of its reply is unspecified.
func (c *comparison) next() (command string, unordered bool) {
	c.sent++
	command = c.choose(strings.Split(commandTemplates, ","))
	name, _, _ := strings.Cut(command, " ")
	unordered = isUnordered(name)
	if c.random.IntN(3) == 0 {
		const script = `EVAL "redis.setresp(%d) return redis.pcall(unpack(ARGV))" 9 h1 h2 s1 s2 z1 z2 any none words %s`
		proto := 2 + c.random.IntN(2)
		command = fmt.Sprintf(script, proto, command)
		if proto == 3 && name == "HGETALL" { // it passes through a Lua table
			unordered = true
		}
	}
	return command, unordered
}

func isUnordered(name string) bool {
	return slices.Contains(strings.Fields("SMEMBERS SSCAN SPOP SRANDMEMBER SUNION SINTER SDIFF"), name)
}

func (c *comparison) send(command string) {
	for _, v := range []*rawClient{c.dht, c.redis} {
		_ = v.SetDeadline(time.Now().Add(time.Minute))
		v.send(command + "\r\n")
	}
}

// compareReply reads one reply from each server, and returns that of Redis.
func (c *comparison) compareReply(command string, unordered bool) string {
	lines := func(reply string) []string {
		list := strings.Split(reply, "\r\n")
		if unordered {
			slices.Sort(list)
		}
		return list
	}
	got, want := c.dht.reply(), c.redis.reply()
	if !slices.Equal(lines(got), lines(want)) {
		c.Fatalf("command %d: %s\n  dht: %q\nRedis: %q", c.sent, command, got, want)
	}
	return want
}

func (c *comparison) compare(command string, unordered bool) string {
	c.send(command)
	return c.compareReply(command, unordered)
}

func (c *comparison) compareTransaction() {
	c.compare("MULTI", false)
	commands := make([]string, 1+c.random.IntN(8))
	unordered := make([]bool, len(commands))
	for i := range commands {
		if c.random.IntN(20) == 0 {
			commands[i] = c.choose([]string{"SELECT 0", "SELECT 1"})
		} else {
			commands[i], unordered[i] = c.next()
		}
		if c.compare(commands[i], false) != "+QUEUED\r\n" {
			c.compare("EXEC", false)
			return
		}
	}
	c.send("EXEC")
	for _, v := range []*rawClient{c.dht, c.redis} {
		if head, err := v.in.ReadString('\n'); head != fmt.Sprintf("*%d\r\n", len(commands)) {
			c.Fatalf("EXEC of %q: %q, %v", commands, head, err)
		}
	}
	for i, command := range commands {
		c.compareReply("in MULTI: "+command, unordered[i])
	}
}

// newComparison starts Redis. The caller connects to dht.
func newComparison(t *testing.T) *comparison {
	if testing.Short() {
		t.Skip("takes long")
	}
	needs.Programs(t, "redis-server")
	t.Parallel()
	c := &comparison{T: t, random: rand.New(rand.NewPCG(*randomSeed, 0)), redis: connect(t, startRedis(t, "no"))}
	if !strings.Contains(c.redis.do("INFO server"), "redis_version:7.0.") {
		t.Skip("other versions than Redis 7.0 format scores differently")
	}
	return c
}

func TestCollections_AgreeWithRedis(t *testing.T) {
	c := newComparison(t)
	c.dht = clientOfNewCluster(t, 3)
	for c.sent < *randomCommands {
		hello := c.choose([]string{"HELLO 2", "HELLO 3"})
		c.dht.do(hello)
		c.redis.do(hello)
		c.compare(c.choose([]string{"SELECT 0", "SELECT 1"}), false)
		for range 8 {
			c.compare(c.next())
		}
		c.compareTransaction()
	}
}

// pipelinedCommand is one command of a random pipeline.
type pipelinedCommand struct {
	text      string
	unordered bool
	queued    []pipelinedCommand // for EXEC
}

// nextTagged returns a random command, perhaps within a script. Its keys share one of the given number of hash tags.
func (c *comparison) nextTagged(templates []string, tags int) pipelinedCommand {
	words := strings.Fields(c.choose(templates))
	tag := c.random.IntN(tags)
	var keys []string
	for i, word := range words {
		if slices.Contains(templateKeys, word) {
			words[i] = fmt.Sprintf("%s{%d}", word, tag)
			keys = append(keys, words[i])
		}
	}

	text := strings.Join(words, " ")
	if c.random.IntN(4) == 0 {
		script := pipelineScripts[c.random.IntN(len(pipelineScripts))]
		text = fmt.Sprintf("EVAL %q %d %s %s", script, len(keys), strings.Join(keys, " "), text)
	}
	return pipelinedCommand{text: text, unordered: isUnordered(words[0])}
}

// nextPipeline returns up to about 400 commands. Pipelines differ in their mix of commands and their number of keys.
func (c *comparison) nextPipeline() (list []pipelinedCommand) {
	mixes := []string{
		writeTemplates,
		strings.Repeat(writeTemplates+",", 4) + stringTemplates,
		commandTemplates + "," + stringTemplates,
	}
	templates := strings.Split(mixes[c.random.IntN(len(mixes))], ",")
	tags := []int{1, 1, 4, 300}[c.random.IntN(4)]
	size := 1 + c.random.IntN([]int{10, 100, 400}[c.random.IntN(3)])

	for len(list) < size {
		switch n := c.random.IntN(200); {
		case n < 2:
			rare := []string{"SELECT 0", "SELECT 1", "GET", "NOSUCH", "DISCARD", "EVALSHA 0 0"}
			list = append(list, pipelinedCommand{text: c.choose(rare)})
		case n < 12:
			end := pipelinedCommand{text: c.choose([]string{"EXEC", "EXEC", "EXEC", "EXEC", "DISCARD"})}
			for range c.random.IntN(6) {
				end.queued = append(end.queued, c.nextTagged(templates, tags))
			}
			list = append(list, pipelinedCommand{text: "MULTI"})
			list = append(list, end.queued...)
			list = append(list, end)
		default:
			list = append(list, c.nextTagged(templates, tags))
		}
	}
	return list
}

func (c *comparison) comparePipeline(list []pipelinedCommand) {
	var lines []string
	for _, command := range list {
		lines = append(lines, command.text)
	}
	c.send(strings.Join(lines, "\r\n"))

	first := c.sent
	defer func() {
		if c.Failed() {
			c.Logf("the pipeline up to that command:\n%s", strings.Join(lines[:c.sent-first], "\n"))
		}
	}()
	for _, command := range list {
		c.sent++
		if command.text == "EXEC" {
			c.compareExec(command.queued)
		} else {
			c.compareReply(command.text, command.unordered)
		}
	}
}

// compareExec compares the replies to an EXEC, which may have been aborted.
func (c *comparison) compareExec(queued []pipelinedCommand) {
	want, _ := c.redis.in.ReadString('\n')
	if got, err := c.dht.in.ReadString('\n'); err != nil || got != want {
		c.Fatalf("command %d: EXEC\n  dht: %q, %v\nRedis: %q", c.sent, got, err, want)
	}
	if want[0] != '*' {
		return
	}

	for _, command := range queued {
		c.compareReply("in MULTI: "+command.text, command.unordered)
	}
}

// compareContents reads every key, to find wrong writes that no later command has read.
func (c *comparison) compareContents() {
	reads := map[string]string{
		"+string\r\n": "GET %s",
		"+hash\r\n":   "HGETALL %s",
		"+set\r\n":    "SMEMBERS %s",
		"+zset\r\n":   "ZRANGE %s 0 -1 WITHSCORES",
	}
	for database := range 2 {
		c.compare(fmt.Sprint("SELECT ", database), false)
		var keys []string
		for _, name := range templateKeys { // in database 0, KEYS * also lists the other databases
			keys = append(keys, bulks(c.compare("KEYS "+name+"*", true))...)
		}

		for _, key := range keys {
			kind := c.redis.do("TYPE " + key)
			c.compare(fmt.Sprintf(reads[kind], key), kind == "+set\r\n")
		}
	}
}

func TestPipelines_AgreeWithRedis(t *testing.T) {
	t.Parallel()
	for _, copies := range []events.Copies{1, 3} {
		t.Run(fmt.Sprint("copies=", copies), func(t *testing.T) {
			c := newComparison(t)
			config := nodetest.Three(1, copies)
			config.HashTags = copies == 1 // there, the keys of a script need one owner
			options := redistest.Options{Meet: copies > 1}
			c.dht = connect(t, serve(t, nodetest.NewCluster(t, config), options).addr("linux"))

			for c.sent < *randomCommands {
				hello := c.choose([]string{"HELLO 2", "HELLO 3"})
				c.dht.do(hello)
				c.redis.do(hello)
				c.comparePipeline(c.nextPipeline())
			}
			c.compareContents()
		})
	}
}
