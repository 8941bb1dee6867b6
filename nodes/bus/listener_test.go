package bus_test

import (
	"cmp"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"dht/events"
	"dht/events/util/chans"
	"dht/nodes/bus"
	"dht/nodes/members"
	"dht/nodes/nodetest/needs"
	"dht/nodes/published"
	"dht/nodes/replica"
	"dht/nodes/store/storetest"
)

const shop, notes = "redis-app-shop/", "redis-app-notes/"

func channelsOf(t *testing.T, conn *nats.Conn, node *replica.Node) *bus.Channels {
	c := bus.NewChannels(conn, events.NewSubjects(""))
	c.Node = node
	t.Cleanup(func() { c.Close() })
	return c
}

// listenTo returns the sizes of the messages that c receives, and its losses.
func listenTo(t *testing.T, c *bus.Channels) (sizes chan int, losses chan published.Loss) {
	t.Helper()
	sizes = make(chan int, 100)
	losses = make(chan published.Loss, 100)
	stop, err := c.Listen(func(_, text []byte) { sizes <- len(text) }, func(l published.Loss) { losses <- l })
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(stop)
	return sizes, losses
}

// Listen waits for no timeout while the other nodes respond, and receives what they publish at once afterwards.
func TestChannels_ConfirmWithoutDelay(t *testing.T) {
	needs.VirtualTime(t, func(t *testing.T) {
		dial, _ := inProcess(t)
		conn, linux, mac, _ := pair(t, dial)
		needs.Until(t, "mac counts as down", func() bool { return linux.Members().Up("mac", time.Now()) })
		channels := channelsOf(t, conn, linux)
		<-time.After(time.Minute) // until the third node counts as down

		began := time.Now()
		sizes, _ := listenTo(t, channels)
		if took := time.Since(began); took > 0 {
			t.Errorf("Listen took %v, want no delay", took)
		}

		if err := channelsOf(t, conn, mac).Publish([]byte("news"), []byte("hello")); err != nil {
			t.Fatal(err)
		}
		if size := <-sizes; size != len("hello") {
			t.Errorf("received %d bytes, want hello", size)
		}
	})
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

		mac.CountPublished([]byte("news")) // before the subscription, and before the next heartbeat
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

		mac.CountPublished([]byte("news"))
		publish(1)
		want("a gap", time.Millisecond, 4, 1)

		mac.CountPublished([]byte("news"))
		want("the last message", 10*time.Second, 4, 2)
		want("afterwards", time.Minute, 4, 2)

		mac.CountPublished([]byte("news"))
		stopMac()
		want("the last message before a stop", time.Minute, 4, 3)
	})
}

// A loss says whether the receiving node was away, and which applications have missed a message.
func TestChannels_ExplainALoss(t *testing.T) {
	needs.VirtualTime(t, func(t *testing.T) {
		dial, _ := inProcess(t)
		conn, linux, mac, stopMac := pair(t, dial)
		needs.Until(t, "mac counts as down", func() bool { return linux.Members().Up("mac", time.Now()) })
		<-time.After(time.Minute)

		var sentToHub atomic.Int64
		sentToHub.Store(100)
		channels := channelsOf(t, conn, linux)
		channels.Hub = func() bus.HubLink { return bus.HubLink{Server: "hub", Sent: sentToHub.Load()} }
		mac.CountPublished([]byte(notes + "saved")) // before the subscription, and before the next heartbeat
		_, losses := listenTo(t, channels)

		loseOrder := func(away string) {
			t.Helper()
			mac.CountPublished([]byte(shop + "orders"))
			loss := <-losses
			isAway := loss.Away != ""
			if isAway != (away != "") || !strings.Contains(loss.Away, away) {
				t.Errorf("the node was away because %q, want %q", loss.Away, away)
			}
			if !loss.Concerns(shop) || loss.Concerns(notes) {
				t.Errorf("the loss concerns %q, want only shop", loss.Apps)
			}
		}
		loseOrder("") // two of three nodes are up

		// A gap shows at once, before the periodic check has seen the new connection.
		sentToHub.Store(1)
		mac.CountPublished([]byte(shop + "orders"))
		if err := channelsOf(t, conn, mac).Publish([]byte(shop+"orders"), nil); err != nil {
			t.Fatal(err)
		}
		if loss := <-losses; !strings.Contains(loss.Away, "hub") {
			t.Errorf("got the loss %+v, want one without a hub", loss)
		}
		loseOrder("hub")
		<-time.After(time.Minute)
		loseOrder("")

		// linux is alone for a while. It notices a loss after its return.
		stopMac()
		<-time.After(time.Minute)
		mac.CountPublished([]byte(shop + "orders"))
		linux.HandleHeartbeat(mac.Heartbeat(), events.PathTCP)
		if !linux.Members().InMinorityOnBus(time.Now()) {
			t.Error("a heartbeat over TCP counts as contact on the bus")
		}
		linux.HandleHeartbeat(mac.Heartbeat(), events.PathNATS)
		loss := <-losses
		if !strings.Contains(loss.Away, "fewer than half") {
			t.Errorf("got the loss %+v, want one in a minority", loss)
		}
	})
}

// A leaf checks itself only every ten seconds, and must not take that for a freeze.
func TestChannels_IdleLeafIsNotAway(t *testing.T) {
	needs.VirtualTime(t, func(t *testing.T) {
		dial, _ := inProcess(t)
		conn, _, mac, _ := pair(t, dial)
		memory := storetest.NewMemory(time.Now)
		t.Cleanup(func() { memory.Close() })
		clock := events.NewClock(time.Now)
		leaf, err := replica.New(replica.Options{
			Map:          mac.Map(),
			Name:         "android",
			Store:        memory,
			Clock:        clock,
			BeatInterval: events.LeafInterval,
		})
		if err != nil {
			t.Fatal(err)
		}
		server := serverOf(needs.Logger(t), dial(), leaf, bus.NewPublisher("three", leaf.Name, clock))
		t.Cleanup(func() { server.Close() })
		serveAll(t, server)
		_, losses := listenTo(t, channelsOf(t, conn, leaf))

		<-time.After(2 * time.Minute)
		mac.CountPublished([]byte("news"))
		if loss := <-losses; loss.Away != "" {
			t.Errorf("the leaf was away because %s", loss.Away)
		}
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
			t.Errorf("got the loss %+v, want none", <-losses)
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
	if loss := await(t, "the loss", losses); loss.Away == "" || !loss.Concerns(shop) {
		t.Errorf("got the loss %+v, want this node's own, for all applications", loss)
	}
}

// The NATS library drops the messages that a blocked handler leaves no room for.
func TestChannels_ReportAnOverflow(t *testing.T) {
	conn := connect(t, openBroker(t))
	losses := make(chan published.Loss, 1)
	release := make(chan struct{})
	stop, err := channelsOf(t, conn, nil).Listen(func(_, _ []byte) { <-release },
		func(l published.Loss) { chans.TrySend(losses, l) })
	if err != nil {
		t.Fatal(err)
	}
	defer stop()
	defer close(release)

	message := make([]byte, 512<<10)
	for range nats.DefaultSubPendingBytesLimit/len(message) + 3 {
		err := conn.Publish(events.NewSubjects("").Channel([]byte("news")), message)
		if err = cmp.Or(err, conn.Flush()); err != nil {
			t.Fatal(err)
		}
	}
	loss := await(t, "the loss", losses)
	if !strings.Contains(loss.Why, "faster") || loss.Away == "" || !loss.Concerns(shop) {
		t.Errorf("got the loss %+v, want this node's overflow, for all applications", loss)
	}
}

// A subscription that outlived its listener would deliver each message twice after the next Listen.
func TestChannels_StoppedListenerReceivesNothing(t *testing.T) {
	needs.VirtualTime(t, func(t *testing.T) {
		dial, _ := inProcess(t)
		conn, linux, mac, _ := pair(t, dial)
		channels := channelsOf(t, conn, linux)
		stop, err := channels.Listen(func(_, _ []byte) { t.Error("the stopped listener has a message") },
			func(published.Loss) {})
		if err != nil {
			t.Fatal(err)
		}
		stop()

		sizes, _ := listenTo(t, channels)
		if err := channelsOf(t, conn, mac).Publish([]byte("news"), nil); err != nil {
			t.Fatal(err)
		}
		if <-time.After(time.Second); len(sizes) != 1 {
			t.Errorf("the next listener has %d messages, want 1", len(sizes))
		}
	})
}

// A count that went back would hide the loss of a node's last messages.
func TestPublished_KeepsTheNewestCount(t *testing.T) {
	needs.VirtualTime(t, func(t *testing.T) {
		dial, _ := inProcess(t)
		_, linux, _, _ := pair(t, dial)
		first, second := events.Version{1}, events.Version{2}
		for _, tt := range []struct {
			name            string
			announced, want members.Published
		}{
			{"the first count", members.Published{Run: first, Count: 5}, members.Published{Run: first, Count: 5}},
			{"a late heartbeat", members.Published{Run: first, Count: 4}, members.Published{Run: first, Count: 5}},
			{"a restart", members.Published{Run: second}, members.Published{Run: first, Count: 5}},
			{"its first message", members.Published{Run: second, Count: 1}, members.Published{Run: second, Count: 1}},
		} {
			beat := events.Beat{Node: "mac", Run: tt.announced.Run, Map: linux.Map().ID(), Published: tt.announced.Count}
			linux.HandleHeartbeat(beat, events.PathNATS)
			if got := linux.Members().Published("mac"); got != tt.want {
				t.Errorf("%s: got %v, want %v", tt.name, got, tt.want)
			}
		}
	})
}
