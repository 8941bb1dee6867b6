package redis_test

import (
	"fmt"
	"strings"
	"testing"
)

const invalidated = ">2\r\n$10\r\ninvalidate\r\n*1\r\n$2\r\n%s\r\n"

// A client that keeps what it reads is told when that changes, through whatever node, once for each time that it has
// read it.
func TestTracking_TellsReaders(t *testing.T) {
	t.Parallel()
	s := talking(t, 1)
	reader, writer := connect(t, s.addr("linux")), connect(t, s.addr("mac"))
	reader.want("CLIENT TRACKING ON", "-ERR REDIRECT is not supported: use RESP3 (HELLO 3), and invalidations arrive on the same connection\r\n")
	reader.ask("HELLO 3")
	reader.want("CLIENT GETREDIR", ":-1\r\n")
	reader.want("CLIENT TRACKING ON", "+OK\r\n")
	reader.want("CLIENT GETREDIR", ":0\r\n")
	reader.want("GET l1", "_\r\n")
	writer.want("SET l1 a", "+OK\r\n")
	writer.want("SET l1 b", "+OK\r\n")
	if got, want := reader.reply(), fmt.Sprintf(invalidated, "l1"); got != want {
		t.Errorf("after a change it reads %q, want %q", got, want)
	}
	reader.want("GET l1", "$1\r\nb\r\n")
	writer.want("DEL l1", ":1\r\n")
	if got, want := reader.reply(), fmt.Sprintf(invalidated, "l1"); got != want {
		t.Errorf("after it was deleted it reads %q, want %q", got, want)
	}
	reader.want("GET l1", "_\r\n")
	reader.want("CLIENT TRACKING OFF", "+OK\r\n")
	writer.want("SET l1 c", "+OK\r\n")
	reader.want("PING", "+PONG\r\n")
}

// With OPTIN only those keys count that follow CLIENT CACHING YES, in a transaction all of it: so rueidis asks.
func TestTracking_OptIn(t *testing.T) {
	t.Parallel()
	s := talking(t, 1)
	reader, writer := connect(t, s.addr("linux")), connect(t, s.addr("mac"))
	reader.ask("HELLO 3")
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
		t.Errorf("it reads %q, want %q", got, want)
	}
}

// With BCAST a client is told of all keys that begin in some way.
func TestTracking_Broadcast(t *testing.T) {
	t.Parallel()
	s := talking(t, 1)
	reader, writer := connect(t, s.addr("linux")), connect(t, s.addr("mac"))
	reader.ask("HELLO 3")
	reader.want("CLIENT TRACKING ON PREFIX l", "-ERR PREFIX option requires BCAST mode to be enabled\r\n")
	reader.want("CLIENT TRACKING ON BCAST PREFIX l", "+OK\r\n")
	if got := reader.ask("CLIENT TRACKINGINFO"); !strings.Contains(got, "bcast") {
		t.Errorf("it is said to be told so: %q", got)
	}
	for _, key := range []string{"m1", "l1", "a1", "l2"} {
		writer.want("SET "+key+" a", "+OK\r\n")
	}
	for _, key := range []string{"l1", "l2"} {
		if got, want := reader.reply(), fmt.Sprintf(invalidated, key); got != want {
			t.Errorf("it reads %q, want %q", got, want)
		}
	}
}
