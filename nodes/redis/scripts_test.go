package redis_test

import (
	"strings"
	"sync/atomic"
	"testing"

	"dht/events"
)

// A script is one step, through whichever node and at every number of copies: it reads, decides and writes.
func TestScripts_AreOneStep(t *testing.T) {
	t.Parallel()
	const take = `EVAL "local n = tonumber(redis.call('get',KEYS[1]) or 0) if n == 50 then return 0 end ` +
		`redis.call('set',KEYS[1],n+1) return 1" 1 l1`
	for _, copies := range []events.Copies{1, 3} {
		s := clusterOf(t, copies)
		var taken atomic.Int64
		together(t, s, 8, func(v *rawClient, _ int) {
			for range 10 {
				switch got := v.ask(take); got {
				case ":1\r\n":
					taken.Add(1)
				case ":0\r\n":
				default:
					t.Errorf("answered %q", got)
				}
			}
		})
		if taken.Load() != 50 {
			t.Errorf("copies = %s: %d times", copies, taken.Load())
		}
		connect(t, s.addr("linux")).want("GET l1", "$2\r\n50\r\n")
	}
}

// What a script must not do changes nothing.
func TestScripts_Refused(t *testing.T) {
	t.Parallel()
	s := clusterOf(t, 3)
	v := connect(t, s.addr("mac"))
	v.want("SET l1 1", "+OK\r\n")
	for text, want := range map[string]string{
		`EVAL "return redis.call('set','l1',2)" 0`:                           "-ERR Script attempted to access a key that",
		`EVAL "return redis.call('mset',KEYS[1],2,'l2',2)" 1 l1`:             "-ERR Script attempted to access a key that",
		`EVAL "return redis.call('keys','*')" 1 l1`:                          "-ERR This Redis command is not allowed from script",
		`EVAL "redis.call('set',KEYS[1],2) local t={} t[1]=t return t" 1 l1`: "-ERR the script was stopped: its reply",
		`EVAL "redis.call('set',KEYS[1],2) return ('x'):rep(2^30)" 1 l1`:     "-ERR the script was stopped: it took more than",
		`EVAL "return redis.call('set',KEYS[1],('x'):rep(2^20))" 1 l1`:       "-TOOLARGE ",
		`EVAL "return redis.call('select',16)" 0`:                            "-ERR DB index is out of range",
	} {
		if got := v.ask(text); !strings.HasPrefix(got, want) {
			t.Errorf("%s is answered %q", text, got)
		}
		v.want("GET l1", "$1\r\n1\r\n")
	}
	v.want("MULTI", "+OK\r\n")
	v.want("INCR l1", "+QUEUED\r\n")
	v.want(`EVAL "return redis.call('incr',KEYS[1])" 1 l1`, "+QUEUED\r\n")
	v.want("INCR l1", "+QUEUED\r\n")
	v.want("EXEC", "*3\r\n:2\r\n:3\r\n:4\r\n")
}

// A script that was loaded at one node is known at all, until it is forgotten through any.
func TestScripts_KnownEverywhere(t *testing.T) {
	t.Parallel()
	s := clusterOf(t, 3)
	linux, mac, android := connect(t, s.addr("linux")), connect(t, s.addr("mac")), connect(t, s.addr("android"))
	const sha, unknown = "e0e1f9fabfc9d4800c877a703b823ac0578ff8db", "-NOSCRIPT No matching script. Please use EVAL.\r\n"
	mac.want("EVALSHA "+sha+" 0", unknown)
	linux.want(`SCRIPT LOAD "return 1"`, "$40\r\n"+sha+"\r\n")
	mac.want("EVALSHA "+sha+" 0", ":1\r\n")
	android.want("SCRIPT EXISTS "+sha+" "+sha[1:]+"0", "*2\r\n:1\r\n:0\r\n")
	mac.want("SCRIPT FLUSH", "+OK\r\n")
	for _, v := range []*rawClient{linux, mac, android} {
		v.want("EVALSHA "+sha+" 0", unknown)
	}
}

// What a script or a transaction publishes is heard once, when it is done: however often it had to be tried.
func TestScripts_PublishOnce(t *testing.T) {
	t.Parallel()
	s := talking(t, 3)
	hears := connect(t, s.addr("linux"))
	hears.want("SUBSCRIBE news", "*3\r\n$9\r\nsubscribe\r\n$4\r\nnews\r\n:1\r\n")
	const clients, each = 6, 10
	together(t, s, clients, func(v *rawClient, i int) {
		for range each {
			if i%2 == 0 {
				v.ask(`EVAL "local n = redis.call('incr',KEYS[1]) redis.call('publish','news',n) return n" 1 l1`)
				continue
			}
			v.send("MULTI\r\nINCR l1\r\nPUBLISH news x\r\nEXEC\r\n")
			for range 4 {
				v.reply()
			}
		}
	})
	connect(t, s.addr("mac")).ask("PUBLISH news end")
	heard := map[string]int{}
	for text := ""; text != "end"; heard[text]++ {
		text = strings.Split(hears.reply(), "\r\n")[6]
	}
	if heard["x"] != clients/2*each || len(heard) != clients/2*each+2 {
		t.Errorf("heard %v", heard)
	}
}

// Of many clients at one key each has its turn, and what one of them does wrong is no matter to the others.
func TestScripts_ManyAtOneKey(t *testing.T) {
	if testing.Short() {
		t.Skip("takes a second")
	}
	s := clusterOf(t, 3)
	const clients, each = 30, 20
	together(t, s, clients, func(v *rawClient, i int) {
		for range each {
			switch i % 5 {
			case 0:
				v.want(`EVAL "redis.call('incr',KEYS[1]) return ('x'):rep(2^30)" 1 l1`,
					"-ERR the script was stopped: it took more than 64 MiB of memory; nothing was done\r\n")
			case 1:
				v.ask("WATCH l1")
				v.send("MULTI\r\nINCR l1\r\nEXEC\r\n")
				v.reply()
				v.reply()
				if v.reply() == "*-1\r\n" {
					v.ask("INCR l1")
				}
			default:
				if got := v.ask(`EVAL "return redis.call('incr',KEYS[1])" 1 l1`); got[0] != ':' {
					t.Errorf("answered %q", got)
				}
			}
		}
	})
	connect(t, s.addr("linux")).want("GET l1", "$3\r\n480\r\n")
}
