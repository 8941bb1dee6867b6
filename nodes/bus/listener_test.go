package bus_test

import (
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"dht/events"
	"dht/nodes/bus"
	"dht/nodes/nodetest/needs"
	"dht/nodes/replica"
)

func channelsOf(t *testing.T, conn *nats.Conn, node *replica.Node) *bus.Channels {
	c := bus.NewChannels(conn, events.NewSubjects(""))
	c.Node = node
	t.Cleanup(func() { c.Close() })
	return c
}

// listenTo returns the sizes of the messages that c receives, and the reasons of its losses.
func listenTo(t *testing.T, c *bus.Channels) (sizes chan int, losses chan string) {
	t.Helper()
	sizes = make(chan int, 100)
	losses = make(chan string, 100)
	stop, err := c.Listen(func(_, text []byte) { sizes <- len(text) }, func(why string) { losses <- why })
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(stop)
	return sizes, losses
}

// A number that is drawn without a message stands for a message that is lost on the way.
func TestChannels_ReportLostMessages(t *testing.T) {
	needs.VirtualTime(t, func(t *testing.T) {
		dial, _ := inProcess(t)
		conn, linux, mac, stopMac := pair(t, dial)
		publisher := channelsOf(t, conn, mac)
		publish := func(size int) {
			t.Helper()
			if err := publisher.Publish([]byte("news"), make([]byte, size)); err != nil {
				t.Fatal(err)
			}
		}
		needs.Until(t, "mac counts as down", func() bool { return linux.Members().Up("mac", time.Now()) })

		mac.CountPublished() // before the subscription, and before the next heartbeat
		sizes, losses := listenTo(t, channelsOf(t, conn, linux))
		want := func(what string, after time.Duration, messages, lost int) {
			t.Helper()
			<-time.After(after)
			if len(sizes) != messages || len(losses) != lost {
				t.Fatalf("%s: %d messages and %d losses so far, want %d and %d", what, len(sizes), len(losses),
					messages, lost)
			}
		}

		publish(1)
		publish(int(conn.MaxPayload()))
		publish(1)
		want("no loss", time.Minute, 3, 0)

		mac.CountPublished()
		publish(1)
		want("a gap", time.Millisecond, 4, 1)

		mac.CountPublished()
		want("the last message", 10*time.Second, 4, 2)
		want("afterwards", time.Minute, 4, 2)

		mac.CountPublished()
		stopMac()
		want("the last message before a stop", time.Minute, 4, 3)
	})
}

// The table keeps what a node has published before its restart. A later subscription has not missed that.
func TestChannels_IgnoreAnEarlierProcess(t *testing.T) {
	needs.VirtualTime(t, func(t *testing.T) {
		dial, _ := inProcess(t)
		conn, linux, _, _ := pair(t, dial)
		earlier := events.Beat{Node: "mac", Run: events.Version{1}, Map: linux.Map().ID(), Published: 5}
		linux.HandleHeartbeat(earlier, events.PathNATS)
		<-time.After(time.Minute)
		if got := linux.Members().Published("mac"); got.Count != 5 {
			t.Fatalf("the table has %v, want the count of the earlier process", got)
		}

		_, losses := listenTo(t, channelsOf(t, conn, linux))
		if <-time.After(time.Minute); len(losses) > 0 {
			t.Errorf("got the loss %q, want none", <-losses)
		}
	})
}

// The messages of NATS clients have no numbers, so any of them may have been lost while the connection was down.
func TestChannels_ReportAnInterruption(t *testing.T) {
	conn := connect(t, openBroker(t))
	var own *nats.Conn
	connected := make(chan struct{})
	conn.Opts.ConnectedCB = func(c *nats.Conn) {
		own = c
		close(connected)
	}
	_, losses := listenTo(t, channelsOf(t, conn, nil))

	await(t, "the connection", connected)
	if err := own.ForceReconnect(); err != nil {
		t.Fatal(err)
	}
	await(t, "the loss", losses)
}
