package redis_test

import (
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"dht/events"
	"dht/nodes/nodetest"
	"dht/nodes/nodetest/needs"
	"dht/nodes/redis/pubsub"
	"dht/nodes/redis/redistest"
)

// fourNodes has three copies of each key, so that most pairs of keys have different owners.
func fourNodes(t *testing.T) *servers {
	c := nodetest.Three(1, 3)
	c.Nodes = append(c.Nodes, events.Member{Name: "windows"})
	for i := range c.Nodes {
		c.Nodes[i].Rule = "otherwise"
	}
	return serve(t, nodetest.NewCluster(t, c), redistest.Options{Meet: true})
}

// keyWithout returns a key that a node does not own.
func (s *servers) keyWithout(name string) string {
	m := s.cluster.Map
	keys := numbered("k%d", 1000)
	return keys[slices.IndexFunc(keys, func(key string) bool { return m.Ordinal(m.Index(name), []byte(key)) == 0 })]
}

// stopAndMarkDown stops a node, and waits until the other node considers it down.
func (s *servers) stopAndMarkDown(name, other string) {
	s.Stop(name)
	members := s.cluster.Nodes[other].Members()
	needs.Until(s.tb, other+" still considers "+name+" up", func() bool {
		s.cluster.Advance(time.Millisecond)
		members.Gone(name, s.cluster.Now(), s.cluster.Now())
		return !members.Up(name, s.cluster.Now())
	})
}

// Deleting an absent key renews its tombstone. A transaction must not take that for another client's write.
func TestMulti_DeletesAbsentKeyAcrossOwners(t *testing.T) {
	t.Parallel()
	s := fourNodes(t)
	a, b := s.keyWithout("linux"), s.keyWithout("mac")
	v := connect(t, s.addr("mac"))
	v.want("MSET "+a+" 1 "+b+" 2", "+OK\r\n")
	v.want("DEL "+a, ":1\r\n")
	s.stopAndMarkDown("android", "mac")
	v.wantExec("*2 :0 $1 2 ", "DEL "+a, "GET "+b)
}

func TestMulti_AcrossOwners(t *testing.T) {
	t.Parallel()
	s := fourNodes(t)
	a, b := s.keyWithout("linux"), s.keyWithout("mac")
	connect(t, s.addr("mac")).want("MSET "+a+" 0 "+b+" 0", "+OK\r\n")
	concurrently(t, s, 6, func(v *rawClient, i int) {
		for range 10 {
			if i == 0 {
				v.want(`EVAL "return redis.call('incr',KEYS[1])-redis.call('incr',KEYS[2])" 2 `+a+" "+b, ":0\r\n")
			} else if got := strings.Fields(v.exec("INCR "+a, "INCR "+b)); len(got) != 3 || got[1] != got[2] {
				t.Errorf("EXEC: got %q, want two equal numbers", got)
			}
		}
	})
	s.stopAndMarkDown("android", "mac")
	v := connect(t, s.addr("mac"))
	v.want("WATCH "+a+" "+b, "+OK\r\n")
	v.wantExec("*2 *2 $2 60 $2 60 :1 ", "MGET "+a+" "+b, "DEL "+b)
	v.want("RENAME "+a+" "+b, "+OK\r\n")
	v.want("MGET "+a+" "+b, "*2\r\n$-1\r\n$2\r\n60\r\n")
	v.want("RENAME "+a+" "+b, "-ERR no such key\r\n")
}

// A MULTI of many keys is one transaction, also with a large value, a watch, or a node that is down.
func TestMulti_ManyKeysAcrossOwners(t *testing.T) {
	t.Parallel()
	s := fourNodes(t)
	v := connect(t, s.addr("mac"))
	v.wantExec("*1100 "+strings.Repeat(":1 ", 1100), numbered("INCR n%d", 1100)...)

	a, b := s.keyWithout("linux"), s.keyWithout("mac")
	v.want("SETRANGE "+a+" 599999 x", ":600000\r\n")
	v.wantExec("*3 :1 :600001 :1102 ", "INCR "+b, "APPEND "+a+" y", "DBSIZE")
	v.want("WATCH "+b, "+OK\r\n")
	v.wantExec("*2 :2 :1 ", "INCR "+b, "EXPIRE "+a+" 1000")
	v.want("STRLEN "+a, ":600001\r\n")

	s.stopAndMarkDown("android", "mac")
	v.want("WATCH n0", "+OK\r\n")
	v.wantExec("*1100 "+strings.Repeat(":2 ", 1100), numbered("INCR n%d", 1100)...)
}

// At every-match a block on several keys is only a pipeline, so it cannot follow a WATCH.
func TestMulti_EveryMatch(t *testing.T) {
	t.Parallel()
	v := clientOfNewCluster(t, events.EveryMatch)
	v.wantExec("*4 :1 +OK :2 *2 $1 2 $1 1 ", "INCR l1", "MSET l2 1 m1 1", "INCR l1", "MGET l1 m1")
	v.want("WATCH l1", "+OK\r\n")
	v.wantExec("-EXECABORT ", "INCR m1")
	v.want("WATCH l1", "+OK\r\n")
	v.wantExec("*1 :3 ", "INCR l1")
}

// A flush is part of its block's transaction.
func TestMulti_Flush(t *testing.T) {
	t.Parallel()
	for _, copies := range []events.Copies{1, 3} {
		c := nodetest.NewCluster(t, nodetest.Three(1, copies))
		var half atomic.Bool
		c.Notify = func(e events.Event) { half.CompareAndSwap(false, string(e.Value) == "half") }
		s := serve(t, c, redistest.Options{Meet: true, AllowFlush: true})
		v := connect(t, s.addr("mac"))
		v.wantPipeline("SELECT 1 => +OK", "SET kept 1 => +OK", "SELECT 0 => +OK", "MSET a1 1 l1 1 m1 1 => +OK")

		v.wantExec("*6 +OK :4 +OK :0 +OK *1 $2 m1 ", "SET l2 half", "DBSIZE", "FLUSHDB", "DBSIZE", "SET m1 2", "KEYS *")
		if half.Load() {
			t.Errorf("copies = %s: FLUSHDB split the transaction", copies)
		}

		// A block that fails flushes nothing.
		v.want("WATCH l1", "+OK\r\n")
		connect(t, s.addr("linux")).want("SET l1 1", "+OK\r\n")
		v.wantExec("*-1 ", "FLUSHDB")
		v.wantExec("-ERR a key is 1 to", "FLUSHDB", `INCR ""`)
		v.wantExec("*2 -ERR syntax error :3 ", "FLUSHDB NOW", "INCR m1")

		v.wantExec("*5 +OK +OK +OK +OK +OK ", "SET a2 1", "SELECT 2", "SET gone 1", "FLUSHDB", "SELECT 0")
		v.wantPipeline("DBSIZE => :3", "EXISTS redis-db1/kept redis-db2/gone => :1")
		v.wantExec("*3 +PONG +OK :0 ", "PING", "FLUSHDB", "DBSIZE")
		v.wantExec("*3 :1 +OK +OK ", "EXISTS redis-db1/kept", "FLUSHALL ASYNC", "SET l1 1")
		v.wantPipeline("EXISTS redis-db1/kept => :0", "EXISTS l1 => :1")
	}
}

func TestMulti_FlushNeedsAllowFlush(t *testing.T) {
	t.Parallel()
	v := clientOfNewCluster(t, 1)
	v.wantExec("*2 :1 -REFUSED ", "INCR l1", "FLUSHDB")
	v.want("EXISTS l1", ":1\r\n")
}

// No transaction comes first here. It would release its keys after its reply, and without a quorum the next one would
// wait for the timeout of that release.
func TestMulti_WithoutAQuorum(t *testing.T) {
	t.Parallel()
	s := fourNodes(t)
	v := connect(t, s.addr("mac"))
	s.stopAndMarkDown("android", "mac")
	s.stopAndMarkDown("windows", "mac")
	v.wantExec("-OWNEROFFLINE ", numbered("INCR n%d", 257)...)
}

func TestMulti_OwnerIsDown(t *testing.T) {
	t.Parallel()
	s := cluster(t)
	v := connect(t, s.addr("linux"))
	s.stopAndMarkDown("mac", "linux")
	v.wantExec("-OWNEROFFLINE mac ", "INCR l1", "INCR m1")
	v.wantExec("-OWNEROFFLINE mac ", "MSET l1 1 m1 1")
	v.wantExec("-OWNEROFFLINE mac ", "INCR l1", "COPY l1 m1")
	v.wantExec("*2 :1 :1 ", "INCR l1", "INCR a1")
}

// An invalid key fails the whole transaction, so that nothing is credited without its debit.
func TestMulti_InvalidKey(t *testing.T) {
	t.Parallel()
	v := connect(t, cluster(t).addr("linux"))
	v.wantExec("-ERR a key is 1 to", `INCR ""`, "INCR m1")
	v.want("EXISTS m1", ":0\r\n")
}

// No command between two writes to one owner lets other clients see the first write without the second.
func TestMulti_WritesToOneOwnerStayAtomic(t *testing.T) {
	t.Parallel()
	for _, copies := range []events.Copies{1, 3} {
		c := nodetest.NewCluster(t, nodetest.Three(1, copies))
		var half atomic.Bool
		c.Notify = func(e events.Event) { half.CompareAndSwap(false, string(e.Value) == "half") }
		v := connect(t, serve(t, c, redistest.Options{Meet: true}).addr("mac"))
		for _, between := range []string{"DBSIZE", "KEYS *", "SCAN 0", "RANDOMKEY", "INFO", "COMMAND COUNT", "UNWATCH",
			"CONFIG GET x", "PUBSUB NUMPAT", "SCRIPT FLUSH", "MGET l1 m1", "MSET l2 1 m2 1", "DEL l2 m2", "EXISTS l1 a1"} {
			if v.wantExec("*3 +OK ", "SET l1 half", between, "SET l1 whole"); half.Swap(false) {
				t.Errorf("copies = %s: %s split the transaction", copies, between)
			}
		}
	}
}

// Commands that run outside the atomic part reply as if they had run in order.
func TestMulti_CommandsBetweenWrites(t *testing.T) {
	t.Parallel()
	const sha = "e0e1f9fabfc9d4800c877a703b823ac0578ff8db" // return 1
	for _, copies := range []events.Copies{1, 3} {
		v := connect(t, clusterOf(t, copies).addr("mac"))
		v.wantExec("*9 :0 +OK :1 $2 l1 +OK *2 $2 l1 $2 m1 :2 :0 +OK ",
			"DBSIZE", "SET l1 1", "DBSIZE", "RANDOMKEY", "SET m1 1", "KEYS *", "DEL l1 m1 l1", "DBSIZE", "SET a1 1")
		v.wantExec("*4 +OK *2 $1 0 *1 $2 l1 *3 $1 2 $-1 $1 1 :1 ", "SET l1 2", "SCAN 0 MATCH l*", "MGET l1 m1 a1", "DEL l1")
		v.wantExec("*4 :1 $40 "+sha+" :1 -ERR wrong number", "INCR l1", `SCRIPT LOAD "return 1"`, "EVALSHA "+sha+" 1 l1",
			"MSET l1 1 m1")
		v.want("WATCH l1", "+OK\r\n")
		v.wantExec("*2 :2 :1 ", "DBSIZE", "DEL l1")
	}
}

// publishProbe is a bus that calls a function for each message.
type publishProbe struct {
	pubsub.Bus
	published func(message []byte)
}

func (p publishProbe) Publish(_, message []byte) error {
	p.published(message)
	return nil
}

func TestMulti_PublishesAfterTheWrites(t *testing.T) {
	t.Parallel()
	c := nodetest.NewCluster(t, nodetest.Three(1, 1))
	received := make(chan string, 10)
	probe := publishProbe{published: func(message []byte) {
		received <- fmt.Sprintf("%s:%d", message, c.Nodes["linux"].Store.Stats().Keys+c.Nodes["mac"].Store.Stats().Keys)
	}}
	v := connect(t, serve(t, c, redistest.Options{Channels: probe}).addr("android"))
	v.wantExec("*7 ", "PUBLISH news a", "SET l1 1", `EVAL "redis.call('publish','news','b')" 1 l1`, "PUBLISH news c",
		"COPY l1 m1", "DBSIZE", "SET m2 1")
	if got := fmt.Sprint(<-received, " ", <-received, " ", <-received); got != "a:3 b:3 c:3" {
		t.Errorf("got the messages and key counts %s, want a:3 b:3 c:3", got)
	}
}

// A block that is too large for one request to its only owner commits in two phases.
func TestMulti_TooLargeForOneRequest(t *testing.T) {
	t.Parallel()
	v := clientOfNewCluster(t, 1)
	v.wantExec("*10 "+strings.Repeat(":1000000 ", 10), numbered("SETRANGE l%d 999999 x", 10)...)
	v.wantPipeline("STRLEN l0 => :1000000", "STRLEN l9 => :1000000")
}
