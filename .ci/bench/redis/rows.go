package main

import (
	"cmp"
	"fmt"
	"math"
	"net"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"dht/events/collection"
	"dht/nodes/redis/redistest"
)

// pipeline is a list of commands, each split into its words, that are sent at once.
type pipeline = [][]string

// row is one line of the printed table. It times the pipeline in its field commands over many rounds. In each round,
// the pipelines in before and after run around that one, and are not timed.
//
// A key is rested if it has not been written for a while, so that no ballot is prepared for it. A baseline row is
// the comparison for the row above it. The table then also shows the ratio of their times, and the two rows are
// selected together, by the name of the upper one.
type row struct {
	name                    string
	before, commands, after pipeline
	then                    pipeline      // is sent after the replies to commands, and is timed with them
	setup                   pipeline      // runs once
	refused                 bool          // dht replies TOOLARGE
	rested                  pipeline      // creates the keys of one round, at least restTime before it
	pause                   time.Duration // between before and commands
	baseline                bool          // the previous row is also divided by this one, and selects it
}

const (
	restTime        = 3500 * time.Millisecond // a prepared ballot lasts 3 s
	maxRestedRounds = 300
	fewKeys         = 16 // enough for every node to coordinate some, and too few for any to rest

	incrScript   = "return redis.call('INCR', KEYS[1])"
	unlockScript = "if redis.call('GET', KEYS[1]) == ARGV[1] then return redis.call('DEL', KEYS[1]) end return 0"
)

// repeat returns the commands n times, with each # replaced by the number of the repetition.
func repeat(n int, commands ...string) (p pipeline) {
	for i := range n {
		for _, command := range commands {
			p = append(p, strings.Fields(strings.ReplaceAll(command, "#", strconv.Itoa(i))))
		}
	}
	return p
}

func once(command string) pipeline { return repeat(1, command) }

// withKeys returns one command with n keys, in which each # is replaced by the number of the key.
func withKeys(command string, n int, key string) pipeline {
	return pipeline{append([]string{command}, slices.Concat(repeat(n, key)...)...)}
}

func multi(parts ...pipeline) pipeline {
	return slices.Concat(once("MULTI"), slices.Concat(parts...), once("EXEC"))
}

func zadds(n int) pipeline { return multi(repeat(n, "ZADD zset # #")) }

// fullHash creates a hash of 9,000 fields that is as large as dht allows. Their values are as long as a VALUE.
func fullHash() pipeline {
	hash := collection.New(collection.Hash)
	command := []string{"HSET", "full"}
	for _, field := range expand(repeat(9000, "# VALUE"), 0) {
		hash.Put(collection.Element{Name: []byte(field[0]), Value: []byte(field[1])})
		command = append(command, field...)
	}

	free := collection.MaxSize - len(hash.Append(nil)) - len(`,"padding":""`)
	return pipeline{append(command, "padding", strings.Repeat("x", free))}
}

// rows use the keys string:0 to string:99, which exist. For VALUE, ROUND and FEW, see [expand].
var rows = []row{
	{name: "GET", commands: once("GET string:0")},
	{name: "SET", commands: once("SET again:FEW VALUE")},
	{name: "HSET", commands: once("HSET hash:again:FEW field VALUE")},
	{name: "script on one key", commands: pipeline{{"EVAL", incrScript, "1", "counter:FEW"}}},
	{
		name:     "session",
		commands: multi(repeat(1, "HGETALL cart:FEW", "HSET cart:FEW field VALUE", "EXPIRE cart:FEW 3600")),
	},
	{
		name:     "limiter, expired",
		rested:   once("SET window:ROUND 5 PX 30"),
		commands: pipeline{{"EVAL", limiterScript, "1", "window:ROUND", "60"}},
	},
	{name: "limiter, pipelined", commands: repeat(1, "INCR calls:FEW", "EXPIRE calls:FEW 60")},
	{
		name:     "lock",
		commands: once("SET lock:FEW me NX PX 30000"),
		then:     pipeline{{"EVAL", unlockScript, "1", "lock:FEW", "me"}},
	},
	{name: "SET of a rested key", rested: once("SET set:ROUND 0"), commands: once("SET set:ROUND VALUE")},
	{name: "INCR of a rested key", rested: once("SET incr:ROUND 0"), commands: once("INCR incr:ROUND")},
	{name: "HSET of a rested key", rested: once("HSET hset:ROUND f 0"), commands: once("HSET hset:ROUND f VALUE")},
	{
		name:     "script on a rested key",
		rested:   once("SET script:ROUND 0"),
		commands: pipeline{{"EVAL", incrScript, "1", "script:ROUND"}},
	},
	{
		name:     "SET after a pause",
		rested:   once("SET pause:ROUND 0"),
		pause:    120 * time.Millisecond,
		commands: once("SET pause:ROUND VALUE"),
	},
	{name: "MULTI on 5 keys", commands: multi(repeat(5, "SET new:ROUND:# VALUE"))},
	{
		name:     "MULTI, three keys written and two read",
		rested:   repeat(2, "SET read:ROUND:# 0"),
		commands: multi(repeat(3, "SET written:ROUND:# VALUE"), repeat(2, "GET read:ROUND:#")),
	},
	{
		name:     "MULTI on the same five keys, back to back",
		before:   multi(repeat(5, "SET same:# VALUE")), // or the other servers' turns would be a pause
		commands: multi(repeat(5, "SET same:# VALUE")),
	},
	{name: "pipeline of 100 HSETs, one key", commands: repeat(100, "HSET fields # VALUE")},
	{
		name:     "pipeline of 100 HSETs, 100 keys, back to back",
		before:   repeat(100, "HSET hash:# field VALUE"),
		commands: repeat(100, "HSET hash:# field VALUE"),
	},
	{
		name:     "pipeline of 100 HSETs, 100 keys that are released",
		pause:    30 * time.Millisecond, // dht releases them after its reply
		commands: repeat(100, "HSET hash:# field VALUE"),
	},
	{
		name:     "pipeline of 100 commands, a fifth of them HSETs",
		commands: repeat(20, "GET string:#", "SET a:# VALUE", "GET absent:#", "INCR b:#", "HSET c:# field VALUE"),
	},
	{name: "pipeline of 50 × (GET k, EXPIRE k)", commands: repeat(50, "GET string:#", "EXPIRE string:# 86400")},
	{name: "pipeline of 8 SETs", commands: repeat(8, "SET short:ROUND:# VALUE")},
	{name: "pipeline of 1,000 SETs", commands: repeat(1000, "SET long:FEW:# VALUE")},
	{name: "pipeline of 100 SETs of 32 KiB", commands: repeat(100, "SET page:FEW:# "+strings.Repeat("x", 32<<10))},
	{name: "pipeline of 10 GETs", commands: repeat(10, "GET string:#")},
	{name: "pipeline of 100 GETs", commands: repeat(100, "GET string:#")},
	{name: "pipeline of 1,000 GETs", setup: repeat(1000, "SET quiet:# VALUE"), commands: repeat(1000, "GET quiet:#")},
	{name: "MSET of 10 keys", commands: withKeys("MSET", 10, "several:ROUND:# VALUE")},
	{name: "MGET of 10 keys", commands: withKeys("MGET", 10, "string:#")},
	{name: "WATCH of 15 keys", commands: withKeys("WATCH", 15, "string:#"), after: once("UNWATCH")},
	{
		name:     "MGET of 1,000 expired keys",
		before:   repeat(1000, "SET expired:# 1 PX 200"),
		pause:    250 * time.Millisecond,
		commands: withKeys("MGET", 1000, "expired:#"),
	},
	{name: "the same MGET again", commands: withKeys("MGET", 1000, "expired:#"), baseline: true},
	{
		name:     "100 HSETs that a full hash refuses",
		setup:    fullHash(),
		commands: repeat(100, "HSET full new:# VALUE"),
		refused:  true,
	},
	{name: "100 that it accepts", commands: repeat(100, "HSET full # VALUE"), baseline: true},
	{name: "MULTI of 5,000 ZADDs", commands: zadds(5000), after: once("DEL zset")},
	{name: "MULTI of 500 ZADDs", commands: zadds(500), after: once("DEL zset"), baseline: true},
}

func printHeader(programs []string) {
	fmt.Print("| median | Valkey |")
	for _, program := range programs {
		fmt.Printf(" %s | / Valkey |", filepath.Base(program))
	}
	fmt.Printf("\n|---|--:|%s\n", strings.Repeat("--:|--:|", len(programs)))
}

// printTable measures the selected rows. The first of dialers is Valkey's.
func printTable(selected *regexp.Regexp, dialers []dialer) error {
	var servers []net.Conn
	for _, dial := range dialers {
		conn, err := dial()
		if err != nil {
			return err
		}
		defer conn.Close()

		if _, err := timed(conn, repeat(100, "SET string:# value")); err != nil {
			return err
		}
		servers = append(servers, conn)
	}

	var previous []float64
	for i, r := range rows {
		name := r.name
		if r.baseline {
			name = rows[i-1].name
		}
		if !selected.MatchString(name) {
			continue
		}

		ms, err := r.measure(servers)
		if err != nil {
			return fmt.Errorf("%s: %w", r.name, err)
		}
		printRow(r.name, ms)
		if r.baseline {
			for k := range previous {
				previous[k] /= ms[k]
			}
			printFigures(name+" / "+r.name, "%.1f", previous)
		}
		previous = ms
	}

	for _, s := range sites {
		if !selected.MatchString(s.name) {
			continue
		}
		if err := s.print(dialers); err != nil {
			return fmt.Errorf("%s: %w", s.name, err)
		}
	}
	return nil
}

// printRow prints each server's time, and its ratio to Valkey's.
func printRow(name string, ms []float64) {
	fmt.Printf("| %s | %.1f ms |", name, ms[0])
	for _, took := range ms[1:] {
		fmt.Printf(" %.1f ms | %.2f |", took, took/ms[0])
	}
	fmt.Println()
}

// printFigures prints a row without ratios.
func printFigures(name, format string, figures []float64) {
	fmt.Printf("| %s | "+format+" |", name, figures[0])
	for _, figure := range figures[1:] {
		fmt.Printf(" "+format+" | |", figure)
	}
	fmt.Println()
}

// measure returns each server's median in milliseconds. The servers take turns, so that noise affects all.
func (r row) measure(servers []net.Conn) (ms []float64, err error) {
	maxRounds, err := r.prepare(servers)
	if err != nil {
		return nil, err
	}

	times := make([][]time.Duration, len(servers))
	start := time.Now()
	for n := 0; n < maxRounds && time.Since(start) < *rowTime; n++ {
		for i, conn := range servers {
			took, err := r.round(conn, n)
			if err != nil {
				return nil, err
			}
			times[i] = append(times[i], took)
		}
	}

	for _, rounds := range times {
		ms = append(ms, median(rounds))
	}
	return ms, nil
}

// prepare creates the row's keys, and returns how many rounds can run. Each round uses up its rested keys, so a row
// with such keys is limited to maxRestedRounds.
func (r row) prepare(servers []net.Conn) (maxRounds int, err error) {
	for _, conn := range servers {
		if _, err := timed(conn, r.setup); err != nil {
			return 0, err
		}
	}
	if r.rested == nil {
		return math.MaxInt, nil
	}

	var all pipeline
	for n := range maxRestedRounds {
		all = append(all, expand(r.rested, n)...)
	}
	for _, conn := range servers {
		if _, err := timed(conn, all); err != nil {
			return 0, err
		}
	}
	time.Sleep(restTime)
	return maxRestedRounds, nil
}

func (r row) round(conn net.Conn, n int) (time.Duration, error) {
	if _, err := timed(conn, expand(r.before, n)); err != nil {
		return 0, err
	}
	time.Sleep(r.pause)

	took, err := timed(conn, expand(r.commands, n))
	expected := r.refused && strings.Contains(fmt.Sprint(err), "TOOLARGE")
	if err != nil && !expected {
		return 0, err
	}

	if r.then != nil {
		more, err := timed(conn, expand(r.then, n))
		if err != nil {
			return 0, err
		}
		took += more
	}

	_, err = timed(conn, expand(r.after, n))
	return took, err
}

// expand replaces ROUND by the number of the round. The keys then differ from round to round, and so does the node that
// coordinates their writes. FEW is like ROUND, but repeats after fewKeys rounds. VALUE becomes a new value, because a
// server may skip a write that changes nothing.
func expand(p pipeline, round int) (expanded pipeline) {
	words := strings.NewReplacer(
		"ROUND", strconv.Itoa(round),
		"FEW", strconv.Itoa(round%fewKeys),
		"VALUE", fmt.Sprint(time.Now().UnixNano()),
	)
	for _, command := range p {
		command = slices.Clone(command)
		for i, word := range command {
			command[i] = words.Replace(word)
		}
		expanded = append(expanded, command)
	}
	return expanded
}

// timed returns how long a pipeline takes, and its first error.
func timed(conn net.Conn, p pipeline) (time.Duration, error) {
	start := time.Now()
	_ = conn.SetDeadline(start.Add(time.Minute))
	replies, err := redistest.Pipeline(conn, p...)
	took := time.Since(start)

	for _, reply := range replies {
		err = cmp.Or(err, reply.Err)
	}
	return took, err
}

// median returns milliseconds.
func median(times []time.Duration) float64 {
	slices.Sort(times)
	return times[len(times)/2].Seconds() * 1000
}
