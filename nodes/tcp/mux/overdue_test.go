package mux_test

import (
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"dht/events"
	"dht/events/link"
	"dht/nodes/tcp/mux"
)

const timeout = 2 * time.Second

// wantOverdue checks that a request times out between earliest and latest after begun.
func wantOverdue(t *testing.T, to receiver, begun time.Time, earliest, latest time.Duration) {
	t.Helper()
	got := <-to
	if took := time.Since(begun); !errors.Is(got.err, mux.ErrOverdue) || took < earliest || took > latest {
		t.Errorf("%v after %s, want a timeout after %s to %s", got.err, took, earliest, latest)
	}
}

func TestConn_TimeoutFollowsTheLink(t *testing.T) {
	connected(t, func(t *testing.T, c *mux.Conn, _ *node) {
		begun := time.Now()
		_, to := send(t, c, mux.Request{Op: events.OpGet, Timeout: timeout})
		c.Link.Observe(begun.Add(-400*time.Millisecond), begun)
		wantOverdue(t, to, begun, 8*time.Second, 8*time.Second)
	})
}

func TestConn_TimeoutFollowsTheDiskOnlyIfTheRequestWaitsForIt(t *testing.T) {
	for onDisk, want := range map[bool]time.Duration{false: timeout, true: 16 * time.Second} {
		connected(t, func(t *testing.T, c *mux.Conn, _ *node) {
			begun := time.Now()
			_, to := send(t, c, mux.Request{Op: events.OpPut, Timeout: timeout, OnDisk: onDisk})
			c.Link.ObserveSync(1000)
			wantOverdue(t, to, begun, want, want)
		})
	}
}

// A long request extends its own timeout and those of concurrent requests, but only until it is answered.
func TestConn_LongRequest(t *testing.T) {
	connected(t, func(t *testing.T, c *mux.Conn, n *node) {
		begun := time.Now()
		_, short := send(t, c, mux.Request{Op: events.OpGet, Timeout: timeout})
		number, long := send(t, c, mux.Request{Op: events.OpPut, Message: make([]byte, 1_000_000), Timeout: timeout})
		time.Sleep(30 * time.Second)
		if !c.Congested() || c.Link.InFlight() != 1_000_000 {
			t.Errorf("congested %t, %d bytes in flight", c.Congested(), c.Link.InFlight())
		}
		n.reply(t, number, "stored")
		if got := <-long; got.err != nil || c.Congested() || c.Link.InFlight() != 0 {
			t.Errorf("%v; congested %t, %d bytes in flight", got.err, c.Congested(), c.Link.InFlight())
		}
		wantOverdue(t, short, begun, 30*time.Second, 30*time.Second+timeout)
	})
}

func TestConn_LongReplyCongests(t *testing.T) {
	connected(t, func(t *testing.T, c *mux.Conn, n *node) {
		number, to := send(t, c, mux.Request{Op: events.OpGet, Timeout: timeout})
		<-n.received
		reply := mux.AppendReply(nil, number, make([]byte, 100_000))
		for i, part := range [][]byte{reply[:50_000], reply[50_000:]} {
			if _, err := n.Write(part); err != nil {
				t.Fatal(err)
			}
			if synctest.Wait(); c.Congested() != (i == 0) {
				t.Errorf("after part %d: congested %t", i, c.Congested())
			}
		}
		if got := <-to; got.err != nil {
			t.Error(got.err)
		}
	})
}

// A patient request is awaited while the node answers pings, up to the limit.
func TestConn_Patient(t *testing.T) {
	for pongs, want := range map[int]time.Duration{0: timeout, 10: 10*timeout/2 + timeout, 59: link.MaxWait} {
		connected(t, func(t *testing.T, c *mux.Conn, n *node) {
			begun := time.Now()
			number, to := send(t, c, mux.Request{Op: events.OpPut, Timeout: timeout, Patient: true})
			<-n.received
			for range pongs {
				if r := <-n.received; r.Op != mux.OpPing {
					t.Fatalf("the node received %s, want a ping", r.Op)
				}
				number++
				n.reply(t, number, "")
			}
			wantOverdue(t, to, begun, want, want)
		})
	}
}

// The allowance for a long request ends when the node falls silent, but each request keeps its own timeout.
func TestConn_LongRequestToSilentNode(t *testing.T) {
	for _, patient := range []bool{false, true} {
		for _, silentAfter := range []time.Duration{0, 7250 * time.Millisecond} {
			want := max(timeout, silentAfter)
			connected(t, func(t *testing.T, c *mux.Conn, _ *node) {
				begun := time.Now()
				c.NodeSilent = func() bool { return time.Since(begun) >= silentAfter }
				_, short := send(t, c, mux.Request{Op: events.OpPut, Timeout: timeout, Patient: patient})
				_, long := send(t, c, mux.Request{Op: events.OpPut, Message: make([]byte, 500_000), Timeout: time.Minute})

				wantOverdue(t, short, begun, want, want+100*time.Millisecond)
				wantOverdue(t, long, begun, want, want+100*time.Millisecond) // the connection is closed
			})
		}
	}
}

func always() bool { return true }

// A node pauses for longer than the deadline of a read, but not for the timeout of a write.
func TestConn_MissedDeadlineSparesOtherRequests(t *testing.T) {
	for _, patient := range []bool{false, true} {
		connected(t, func(t *testing.T, c *mux.Conn, n *node) {
			c.SoleOwner = always
			begun := time.Now()
			number, write := send(t, c, mux.Request{Op: events.OpPut, Timeout: timeout, Patient: patient})
			_, read := send(t, c, mux.Request{Op: events.OpGet, Until: begun.Add(timeout / 4)})

			wantOverdue(t, read, begun, timeout/4, timeout/4)
			if c.Failed() {
				t.Fatal("the connection is closed")
			}

			n.reply(t, number, "stored")
			if got := <-write; got.err != nil {
				t.Errorf("the write has failed: %v", got.err)
			}
		})
	}
}

func TestConn_TimeoutEndsADeadConnectionAfterAMissedDeadline(t *testing.T) {
	connected(t, func(t *testing.T, c *mux.Conn, _ *node) {
		c.SoleOwner = always
		begun := time.Now()
		_, write := send(t, c, mux.Request{Op: events.OpPut, Timeout: timeout})
		send(t, c, mux.Request{Op: events.OpGet, Until: begun.Add(timeout / 4)})

		wantOverdue(t, write, begun, timeout, timeout)
		if !c.Failed() {
			t.Error("the connection is still open")
		}
	})
}

// A later deadline may be hours away, so it must not keep a dead connection open.
func TestConn_MissedDeadlineEndsAConnectionWithoutTimeouts(t *testing.T) {
	connected(t, func(t *testing.T, c *mux.Conn, _ *node) {
		c.SoleOwner = always
		begun := time.Now()
		_, write := send(t, c, mux.Request{Op: events.OpPut, Until: begun.Add(time.Hour)})
		send(t, c, mux.Request{Op: events.OpGet, Until: begun.Add(timeout)})

		wantOverdue(t, write, begun, timeout, timeout)
	})
}

func TestConn_MissedDeadlineEndsAConnectionToOneOfSeveralOwners(t *testing.T) {
	connected(t, func(t *testing.T, c *mux.Conn, _ *node) {
		c.SoleOwner = func() bool { return false }
		begun := time.Now()
		_, write := send(t, c, mux.Request{Op: events.OpPut, Timeout: timeout})
		send(t, c, mux.Request{Op: events.OpGet, Until: begun.Add(timeout / 4)})

		wantOverdue(t, write, begun, timeout/4, timeout/4)
	})
}
