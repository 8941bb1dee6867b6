package redis_test

import (
	"fmt"
	"strings"
	"testing"

	"dht/events"
	"dht/nodes/nodetest"
)

const invalidated = ">2\r\n$10\r\ninvalidate\r\n*1\r\n$2\r\n%s\r\n"

// A tracking client gets one invalidation after each read of a key, through whichever node the key is changed.
func TestTracking_InvalidatesReaders(t *testing.T) {
	t.Parallel()
	s := clusterWithBus(t, 1)
	reader, writer := connect(t, s.addr("linux")), connect(t, s.addr("mac"))
	reader.want("CLIENT TRACKING ON", "-ERR REDIRECT is not supported: use RESP3 (HELLO 3), and invalidations arrive on the same connection\r\n")
	reader.do("HELLO 3")
	reader.want("CLIENT GETREDIR", ":-1\r\n")
	reader.want("CLIENT TRACKING ON", "+OK\r\n")
	reader.want("CLIENT GETREDIR", ":0\r\n")
	reader.want("GET l1", "_\r\n")
	writer.want("SET l1 a", "+OK\r\n")
	writer.want("SET l1 b", "+OK\r\n")
	if got, want := reader.reply(), fmt.Sprintf(invalidated, "l1"); got != want {
		t.Errorf("after SET: got %q, want %q", got, want)
	}
	reader.want("GET l1", "$1\r\nb\r\n")
	writer.want("DEL l1", ":1\r\n")
	if got, want := reader.reply(), fmt.Sprintf(invalidated, "l1"); got != want {
		t.Errorf("after DEL: got %q, want %q", got, want)
	}
	reader.want("GET l1", "_\r\n")
	reader.want("CLIENT TRACKING OFF", "+OK\r\n")
	writer.want("SET l1 c", "+OK\r\n")
	reader.want("PING", "+PONG\r\n")
}

// With OPTIN, only the command after CLIENT CACHING YES is tracked, or the whole transaction. rueidis relies on that.
func TestTracking_OptIn(t *testing.T) {
	t.Parallel()
	s := clusterWithBus(t, 1)
	reader, writer := connect(t, s.addr("linux")), connect(t, s.addr("mac"))
	reader.do("HELLO 3")
	reader.want("CLIENT CACHING YES", "-ERR CLIENT CACHING can be called only when the client is in tracking mode with "+
		"OPTIN or OPTOUT mode enabled\r\n")
	reader.want("CLIENT TRACKING ON OPTIN", "+OK\r\n")
	reader.want("GET l1", "_\r\n")
	reader.want("CLIENT CACHING YES", "+OK\r\n")
	reader.want("MULTI", "+OK\r\n")
	reader.want("PTTL l2", "+QUEUED\r\n")
	reader.want("GET l2", "+QUEUED\r\n")
	reader.want("EXEC", "*2\r\n:-2\r\n_\r\n")
	reader.want("GET l3", "_\r\n")
	for _, key := range []string{"l1", "l3", "l2"} {
		writer.want("SET "+key+" a", "+OK\r\n")
	}
	if got, want := reader.reply(), fmt.Sprintf(invalidated, "l2"); got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}

// With BCAST, a client gets invalidations for all keys with a prefix.
func TestTracking_Broadcast(t *testing.T) {
	t.Parallel()
	s := clusterWithBus(t, 1)
	reader, writer := connect(t, s.addr("linux")), connect(t, s.addr("mac"))
	reader.do("HELLO 3")
	reader.want("CLIENT TRACKING ON PREFIX l", "-ERR PREFIX option requires BCAST mode to be enabled\r\n")
	reader.want("CLIENT TRACKING ON BCAST PREFIX l", "+OK\r\n")
	if got := reader.do("CLIENT TRACKINGINFO"); !strings.Contains(got, "bcast") {
		t.Errorf("CLIENT TRACKINGINFO = %q, want bcast in it", got)
	}
	for _, key := range []string{"m1", "l1", "a1", "l2"} {
		writer.want("SET "+key+" a", "+OK\r\n")
	}
	for _, key := range []string{"l1", "l2"} {
		if got, want := reader.reply(), fmt.Sprintf(invalidated, key); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}

// clientWithoutFeed returns a tracking client of nodes whose changes never reach the registry, so that the only
// invalidations are those that a session sends for its own writes.
func clientWithoutFeed(t *testing.T, options string) *rawClient {
	s := clusterWithBus(t, 1, func(c *nodetest.Cluster) { c.Notify = func(events.Event) {} })
	v := connect(t, s.addr("mac"))
	v.do("HELLO 3")
	v.want("CLIENT TRACKING ON "+options, "+OK\r\n")
	return v
}

// transcript sends a pipeline and returns all that arrives, with "!KEY" for an invalidation and "." for a reply.
func (v *rawClient) transcript(commands ...string) string {
	v.Helper()
	v.send(strings.Join(commands, "\r\n") + "\r\nECHO end\r\n")
	var words []string
	for reply := v.reply(); reply != "$3\r\nend\r\n"; reply = v.reply() {
		if strings.HasPrefix(reply, ">2\r\n$10\r\ninvalidate") {
			words = append(words, "!"+strings.Join(bulks(reply)[1:], ","))
		} else {
			words = append(words, ".")
		}
	}
	return strings.Join(words, " ")
}

func TestTracking_OwnWriteInvalidatesBeforeItsReply(t *testing.T) {
	if testing.Short() {
		t.Skip("takes long")
	}
	t.Parallel()
	const (
		set     = `EVAL "redis.call('set', KEYS[1], 1)" 1 l1`
		get     = `EVAL "return redis.call('get', KEYS[1])" 1 l1`
		getSet  = `EVAL "redis.call('get', KEYS[1]) redis.call('set', KEYS[1], 1)" 1 l1`
		nothing = `EVAL "return 1" 1 l1`
	)
	for _, tt := range []struct{ options, commands, want string }{
		{"", "GET l1;SET l1 a", ". !l1 ."},
		{"", "GET l1|SET l1 a|GET l1|DEL l1", ". !l1 . . !l1 ."},
		{"", "GET l1;SET l2 a", ". ."},
		{"", "SET l1 a;GET l1;SET l1 b NX;DEL l2;PERSIST l1", ". . . . ."},
		{"", "SET l1 1;GET l1;EXPIRE l1 100", ". . !l1 ."},
		{"", "GET l1;SETRANGE l1 0 a", ". !l1 ."},
		{"", "MGET l1 m1;MSET l1 a l2 b m1 c", ". !l1 !m1 ."},
		{"", "SET l1 a;MGET l1 l2;RENAME l1 l2", ". . !l1 !l2 ."},
		{"", "SET l1 a;MGET l1 m1;COPY l1 m1", ". . !m1 ."},
		{"", "GET l1;MULTI|INCR l1|INCR l1|EXEC", ". . . . !l1 ."},
		{"", "MULTI|GET l1|INCR l1|EXEC", ". . . . !l1"}, // the reply has the old value
		{"", "MULTI|GET l1|DISCARD;SET l1 a", ". . . ."},
		{"", "WATCH l1;SET l1 a", ". ."},
		{"", "GET l1;" + set, ". !l1 ."},
		{"", get + ";SET l1 a", ". !l1 ."},
		{"", getSet, ". !l1"},
		{"", set + ";" + nothing + ";SET l1 a", ". . ."},
		{"", "GET l1;" + nothing + ";SET l1 a", ". . !l1 ."},
		{"", "MULTI|" + get + "|EXEC;SET l1 a", ". . . !l1 ."},
		{"OPTIN", get + ";SET l1 a;CLIENT CACHING YES|CLIENT ID|" + get + ";SET l1 b", ". . . . . !l1 ."},
		{"BCAST PREFIX l", "SET l1 a;SET m1 a;" + set, "!l1 . . !l1 ."},
		{"NOLOOP", "GET l1;SET l1 a;" + getSet, ". . ."},
	} {
		t.Run(tt.options+" "+tt.commands, func(t *testing.T) {
			v, parts := clientWithoutFeed(t, tt.options), []string{}
			for pipeline := range strings.SplitSeq(tt.commands, ";") {
				parts = append(parts, v.transcript(strings.Split(pipeline, "|")...))
			}
			if got := strings.Join(parts, " "); got != tt.want {
				t.Errorf("received %q, want %q", got, tt.want)
			}
		})
	}
}

// The change can reach the registry before the write has its reply. That invalidation is queued behind the reply.
func TestTracking_OwnWriteOvertakenByItsChange(t *testing.T) {
	t.Parallel()
	v := connect(t, clusterWithBus(t, 1).addr("linux"))
	v.do("HELLO 3")
	v.want("CLIENT TRACKING ON", "+OK\r\n")
	for i := range 10 {
		key := fmt.Sprint("l", i)
		v.transcript("GET " + key)
		if before, _, _ := strings.Cut(v.transcript("SET "+key+" a"), "."); !strings.Contains(before, "!"+key) {
			t.Fatalf("%s is not invalidated before the reply: %q", key, before)
		}
	}
}

func TestTracking_KeepsReads(t *testing.T) {
	t.Parallel()
	const on = "CLIENT TRACKING ON"
	for _, commands := range [][]string{
		{on, "GET l1", on},
		{on + " BCAST PREFIX l", on + " BCAST PREFIX m"},
		{on, `EVAL "return redis.call('get', KEYS[1])" 1 l1`},
		{on, `EVAL_RO "return redis.call('get', KEYS[1])" 1 l1`},
	} {
		s := clusterWithBus(t, 1)
		reader := connect(t, s.addr("mac"))
		reader.do("HELLO 3")
		reader.transcript(commands...)
		connect(t, s.addr("linux")).want("SET l1 a", "+OK\r\n")
		if got, want := reader.reply(), fmt.Sprintf(invalidated, "l1"); got != want {
			t.Errorf("after %q: got %q, want %q", commands, got, want)
		}
	}
}
