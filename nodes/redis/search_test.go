package redis_test

import (
	"fmt"
	"slices"
	"testing"

	"dht/events"
	"dht/nodes/nodetest"
	"dht/nodes/redis/redistest"
)

// The owners filter, and end a page after some 50,000 keys. No match may be lost between two pages, and the key that
// ends a page is no match.
func TestKeys_SearchSpansPages(t *testing.T) {
	if testing.Short() {
		t.Skip("takes long")
	}
	t.Parallel()
	c := nodetest.NewCluster(t, nodetest.Three(1, 1))
	s := serve(t, c, redistest.Options{})
	v := connect(t, s.addr("mac"))

	want := []string{"a/x"}
	v.want("MSET a/x 1 l/X 1 m/y 1", "+OK\r\n")
	var puts []events.Request
	for i := range 100_100 {
		key := fmt.Sprintf("l%06d", i) // linux owns these
		if i == 0 || i == 49_999 || i == 50_000 || i == 100_099 {
			key += "x"
			want = append(want, key)
		}
		puts = append(puts, events.Request{Key: []byte(key), Value: []byte("1")})
	}
	for chunk := range slices.Chunk(puts, events.MaxEntries) {
		stored := make(chan struct{})
		c.Nodes["linux"].Do(events.OpPut, chunk, func([]events.Answer) { close(stored) })
		<-stored
	}

	if got := bulks(v.do("KEYS *x*")); !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}

	listed := make(chan []events.Answer, 1)
	c.Nodes["linux"].Do(events.OpKeys, []events.Request{{Contains: "x"}}, func(a []events.Answer) { listed <- a })
	if a := <-listed; len(a) != 4 || string(a[2].Key) != "l049998" || !a[3].More {
		t.Errorf("the first page of linux has %d entries, want two matches and the last key examined", len(a))
	}
}

// The owners filter for SCAN too, so that a page reaches far beyond its count.
func TestScan_OwnersFilter(t *testing.T) {
	t.Parallel()
	s := clusterOf(t, 3)
	v := connect(t, s.addr("mac"))
	for i := range 100 {
		v.want(fmt.Sprintf("SET key%d v", i), "+OK\r\n")
	}
	v.want("MSET a/x 1 l/X 1", "+OK\r\n")
	v.want("HSET m/x f 1", ":1\r\n")

	v.want("SCAN 0 MATCH *x* TYPE string", "*2\r\n$1\r\n0\r\n*1\r\n$3\r\na/x\r\n")
	v.want("SCAN 0 MATCH *x* TYPE hash", "*2\r\n$1\r\n0\r\n*1\r\n$3\r\nm/x\r\n")
}
