package redis_test

import (
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"dht/events"
	"dht/nodes/nodetest"
	"dht/nodes/redis/redistest"
)

// A script that reads, decides and writes is atomic, through any node and with any number of copies.
func TestScripts_AreAtomic(t *testing.T) {
	t.Parallel()
	const take = `EVAL "local n = tonumber(redis.call('get',KEYS[1]) or 0) if n == 50 then return 0 end ` +
		`redis.call('set',KEYS[1],n+1) return 1" 1 l1`
	for _, copies := range []events.Copies{1, 3} {
		s := clusterOf(t, copies)
		var taken atomic.Int64
		concurrently(t, s, 8, func(v *rawClient, _ int) {
			for range 10 {
				switch got := v.do(take); got {
				case ":1\r\n":
					taken.Add(1)
				case ":0\r\n":
				default:
					t.Errorf("got %q, want 0 or 1", got)
				}
			}
		})
		if taken.Load() != 50 {
			t.Errorf("copies = %s: the script succeeded %d times, want 50", copies, taken.Load())
		}
		connect(t, s.addr("linux")).want("GET l1", "$2\r\n50\r\n")
	}
}

// A script that is refused or stopped changes nothing.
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
		if got := v.do(text); !strings.HasPrefix(got, want) {
			t.Errorf("%s: unexpected reply %q", text, got)
		}
		v.want("GET l1", "$1\r\n1\r\n")
	}
	v.want("MULTI", "+OK\r\n")
	v.want("INCR l1", "+QUEUED\r\n")
	v.want(`EVAL "return redis.call('incr',KEYS[1])" 1 l1`, "+QUEUED\r\n")
	v.want("INCR l1", "+QUEUED\r\n")
	v.want("EXEC", "*3\r\n:2\r\n:3\r\n:4\r\n")
}

// A script loaded on one node is known on all, until SCRIPT FLUSH is sent to any of them.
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

// A message from a script or a transaction is published once, after the commit, however often it was retried.
func TestScripts_PublishOnce(t *testing.T) {
	t.Parallel()
	t.Run("real time", func(t *testing.T) {
		s := clusterWithBus(t, 3)
		publishOnce(twin{T: t, connect: func(node string) *rawClient { return connect(t, s.addr(node)) }})
	})
	t.Run("virtual time", func(t *testing.T) { // the strict twin; see [withStrictTwin]
		synctest.Test(t, func(t *testing.T) {
			bus := &fakeBus{listeners: map[*busEndpoint]func(channel, message []byte){}}
			withBus := func(o *redistest.Options) { o.Channels = &busEndpoint{bus} }
			listeners := serveOverPipes(t, nodetest.NewCluster(t, nodetest.Three(1, 3)), withBus)
			dial := func(node string) *rawClient { return listeners[node].connect(t) }
			publishOnce(twin{T: t, connect: dial, strict: true})
		})
	})
}

func publishOnce(c twin) {
	const clients, each = 6, 10
	const script = `EVAL "local n = redis.call('incr',KEYS[1]) redis.call('publish','news',n) return n" 1 l1`
	subscriber := c.connect("linux")
	subscriber.want("SUBSCRIBE news", "*3\r\n$9\r\nsubscribe\r\n$4\r\nnews\r\n:1\r\n")

	var scripts, blocks redistest.Outcomes
	c.concurrently(clients, func(v *rawClient, i int) {
		for range each {
			if i%2 == 0 {
				c.count(&scripts, v.do(script))
			} else {
				c.count(&blocks, v.exec("INCR l1", "PUBLISH news x"))
			}
		}
	})
	c.connect("mac").do("PUBLISH news end")

	received := map[string]int{}
	for text := ""; text != "end"; received[text]++ {
		text = strings.Split(subscriber.reply(), "\r\n")[6]
		if text != "x" && received[text] > 0 {
			c.Errorf("the number %s is published twice", text)
		}
	}
	c.wantApplied(&blocks, received["x"])
	c.wantApplied(&scripts, len(received)-2) // all but x and end
}

// With many clients on one key, all make progress, and a failing script does not affect the others.
func TestScripts_ContendedKey(t *testing.T) {
	if testing.Short() {
		t.Skip("takes a second")
	}
	s := clusterOf(t, 3)
	const clients, each = 30, 20
	concurrently(t, s, clients, func(v *rawClient, i int) {
		for range each {
			switch i % 5 {
			case 0:
				v.want(`EVAL "redis.call('incr',KEYS[1]) return ('x'):rep(2^30)" 1 l1`,
					"-ERR the script was stopped: it took more than 64 MiB of memory; nothing was done\r\n")
			case 1:
				v.do("WATCH l1")
				v.send("MULTI\r\nINCR l1\r\nEXEC\r\n")
				v.reply()
				v.reply()
				if v.reply() == "*-1\r\n" {
					v.do("INCR l1")
				}
			default:
				if got := v.do(`EVAL "return redis.call('incr',KEYS[1])" 1 l1`); got[0] != ':' {
					t.Errorf("got %q, want an integer", got)
				}
			}
		}
	})
	connect(t, s.addr("linux")).want("GET l1", "$3\r\n480\r\n")
}

// The other commands of the block commit, so the script's own writes must be rolled back.
func TestScripts_AbortedInMulti(t *testing.T) {
	t.Parallel()
	v := connect(t, cluster(t).addr("linux"))
	v.wantExec("*2 +OK -", "SET l1 v", `EVAL "redis.call('set', KEYS[1], 'v') while true do end" 1 l2`)
	v.expect(t, "EXISTS l1", ":1", "EXISTS l2", ":0")
}
