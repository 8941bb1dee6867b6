package redis_test

import (
	"fmt"
	"maps"
	"testing"

	"dht/nodes/nodetest"
	"dht/nodes/redis/redistest"
)

// If one node starts with an older map, every node still returns the right values. No key appears absent.
func TestServer_AnOlderMapIsNeverNil(t *testing.T) {
	t.Parallel()
	c := nodetest.NewCluster(t, nodetest.Three(1, 1))
	before := serve(t, c, redistest.Options{})
	v := connect(t, before.addr("linux"))
	for i := range 20 {
		v.want(fmt.Sprintf("MSET l%d 1 m%d 1 a%d 1", i, i, i), "+OK\r\n")
	}
	before.Close()
	c.Change(nodetest.Three(1, 1))
	mixed := maps.Clone(c.Nodes)
	c.Change(nodetest.Swapped(2)) // keys that begin with l now belong to mac
	c.Nodes["linux"] = mixed["linux"]
	s := serve(t, c, redistest.Options{})
	for _, through := range []string{"linux", "mac", "android"} {
		v := connect(t, s.addr(through))
		for i := range 20 {
			for _, key := range []string{fmt.Sprint("l", i), fmt.Sprint("m", i), fmt.Sprint("a", i)} {
				v.want("GET "+key, "$1\r\n1\r\n")
				v.want("SET "+key+" 1 XX", "+OK\r\n")
			}
			v.want(fmt.Sprint("GET l9", i), "$-1\r\n")
		}
	}
}

// Pipelined reads see the writes before them when both are forwarded to another node.
func TestServer_ForwardedPipelineReadsItsWrites(t *testing.T) {
	v := connect(t, cluster(t).addr("mac"))
	v.send("SET l1 a\r\nGET l1\r\nSET l1 b\r\nGET l1\r\nDEL l1\r\nGET l1\r\n")
	for _, want := range []string{"+OK\r\n", "$1\r\na\r\n", "+OK\r\n", "$1\r\nb\r\n", ":1\r\n", "$-1\r\n"} {
		if got := v.reply(); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}
