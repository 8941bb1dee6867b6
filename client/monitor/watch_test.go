package monitor_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"dht/broker"
	"dht/client"
	"dht/client/cli/host/hosttest"
	"dht/client/monitor"
	"dht/events"
	"dht/nodes/nodetest/needs"
)

// cluster runs the nodes linux and mac on one real NATS server.
type cluster struct {
	t      *testing.T
	broker *broker.Broker
	client *client.Client
}

func newCluster(t *testing.T) *cluster {
	t.Helper()
	b, err := broker.Open(t.Context(), broker.Options{Name: "test", Listen: "127.0.0.1:0"})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { b.Close() })
	c := &cluster{t: t, broker: b}
	hosttest.Cluster(t, events.Cluster{Name: "two", Epoch: 1, Copies: 1, Nodes: []events.Member{
		{Name: "linux", Rule: `prefix "l"`}, {Name: "mac", Rule: "otherwise"}}}, b.URL())
	if c.client, err = client.Connect(client.Options{Servers: []string{b.URL()}, Timeout: needs.Patience,
		Route: client.RouteBroadcast}); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { c.client.Close() })
	return c
}

// connect returns a connection that does not log slow-consumer errors.
func (c *cluster) connect(opts ...nats.Option) *nats.Conn {
	c.t.Helper()
	conn, err := nats.Connect(c.broker.URL(), append(opts, nats.ErrorHandler(func(*nats.Conn, *nats.Subscription, error) {}))...)
	if err != nil {
		c.t.Fatal(err)
	}
	c.t.Cleanup(conn.Close)
	return conn
}

// put stores a key and returns how long that took.
func (c *cluster) put(key string, value string) time.Duration {
	c.t.Helper()
	began := time.Now()
	if _, err := c.client.Put(context.Background(), []byte(key), []byte(value)); err != nil {
		c.t.Fatal(err)
	}
	return time.Since(began)
}

// watch runs a monitor until stop, which returns its error.
func (c *cluster) watch(conn *nats.Conn, pattern string, show func(monitor.Line) error) (stop func() error) {
	c.t.Helper()
	f, err := monitor.NewFilter(events.NewSubjects(""), pattern)
	if err != nil {
		c.t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(c.t.Context())
	ended := make(chan error, 1)
	go func() { ended <- monitor.Watch(ctx, conn, f, 0, show) }()
	return func() error {
		cancel()
		return <-ended
	}
}

func TestWatch(t *testing.T) {
	t.Parallel()
	c := newCluster(t)
	seen := make(chan monitor.Line, 1000)
	stop := c.watch(c.connect(), "", func(l monitor.Line) error {
		seen <- l
		return nil
	})
	for complete := false; !complete; {
		c.put("lamp", "hello")
		select {
		case l := <-seen:
			got := text(l)
			complete = strings.Contains(got, "dht.put put lamp linux:stored mac:not-stored")
			if !complete && (len(l.Answers) > 1 || strings.Contains(got, "silent")) {
				t.Errorf("unexpected line %s", got)
			}
			if complete && (l.Bytes != 5 || l.Version.IsZero() || l.Answers[1].Detail != "linux comes first") {
				t.Errorf("the put's line is %+v, want its size, version and mac's reason", l)
			}
		case <-time.After(100 * time.Millisecond):
		}
	}
	if err := stop(); err != nil {
		t.Errorf("a cancelled watch returned %v, want nil", err)
	}
}

func TestWatch_EndsWithItsViewerOrItsConnection(t *testing.T) {
	t.Parallel()
	c := newCluster(t)
	full := errors.New("the disk is full")
	failed := make(chan struct{})
	stop := c.watch(c.connect(), "", func(monitor.Line) error {
		select {
		case <-failed:
		default:
			close(failed)
		}
		return full
	})
	for shown := false; !shown; {
		c.put("lamp", "hello")
		select {
		case <-failed:
			shown = true
		case <-time.After(10 * time.Millisecond):
		}
	}
	if err := stop(); !errors.Is(err, full) {
		t.Errorf("got %v, want the viewer's error", err)
	}
	conn := c.connect()
	conn.Close()
	f, err := monitor.NewFilter(events.NewSubjects(""), "")
	if err != nil {
		t.Fatal(err)
	}
	if err := monitor.Watch(t.Context(), conn, f, 0, func(monitor.Line) error { return nil }); err == nil {
		t.Error("Watch on a closed connection succeeded")
	}
}

// A disconnect is shown, and no node is shown as silent because of it.
func TestWatch_Reconnects(t *testing.T) {
	t.Parallel()
	c := newCluster(t)
	conn, seen := c.connect(), make(chan string, 1000)
	stop := c.watch(conn, "dht.put", func(l monitor.Line) error {
		seen <- text(l)
		return nil
	})
	until := func(want string) {
		t.Helper()
		for limit := time.After(needs.Patience); ; {
			c.put("lamp", "hello")
			select {
			case got := <-seen:
				if strings.Contains(got, "silent") {
					t.Errorf("a node is shown as silent: %s", got)
				}
				if strings.Contains(got, want) {
					return
				}
			case <-time.After(100 * time.Millisecond):
			case <-limit:
				t.Fatalf("%q is not shown", want)
			}
		}
	}
	until("linux:stored mac:not-stored")
	if err := conn.ForceReconnect(); err != nil {
		t.Fatal(err)
	}
	until("disconnected")
	until("reconnected to nats://")
	until("linux:stored mac:not-stored")
	if err := stop(); err != nil {
		t.Error(err)
	}
}

// TestWatch_SlowViewer blocks the viewer during a flood of events. The events that are not shown must be counted.
func TestWatch_SlowViewer(t *testing.T) {
	needs.Speed(t)
	c := newCluster(t)
	blocked, resume := make(chan struct{}), make(chan struct{})
	var blockOnce sync.Once
	var shown, lost atomic.Int64
	viewer := c.connect()
	stop := c.watch(viewer, "dht.event.*.expire", func(l monitor.Line) error {
		blockOnce.Do(func() {
			close(blocked)
			<-resume
		})
		if l.Lost == 0 {
			shown.Add(1)
		}
		lost.Add(l.Lost)
		return nil
	})
	conn := c.connect()
	clock := events.NewClock(time.Now)
	message := events.Event{Type: events.EventExpire, Key: []byte("k")}.From("two", "mac", clock.Next())
	publish := func() {
		message.Version = clock.Next()
		if err := conn.Publish("dht.event.mac.expire", message.AppendTo(nil)); err != nil {
			t.Fatal(err)
		}
	}
	published := int64(0)
	for isBlocked := false; !isBlocked; published++ {
		publish()
		select {
		case <-blocked:
			isBlocked = true
		case <-time.After(10 * time.Millisecond):
		}
	}
	const flood = 100_000 // more than the queue holds
	for range flood {
		publish()
	}
	if err := conn.Flush(); err != nil {
		t.Fatal(err)
	}
	until := func(condition func() bool) {
		if !needs.Poll(needs.Patience, condition) {
			t.Fatalf("%d shown and %d lost of %d", shown.Load(), lost.Load(), published+flood)
		}
	}
	until(func() bool { return viewer.Stats().InMsgs > flood })
	close(resume)
	until(func() bool { return lost.Load() > 0 && shown.Load()+lost.Load() > flood })
	if err := stop(); err != nil {
		t.Fatal(err)
	}
	if shown.Load()+lost.Load() > published+flood {
		t.Errorf("%d shown and %d lost of %d", shown.Load(), lost.Load(), published+flood)
	}
}

// TestWatch_StoppedMonitorDoesNotSlowPuts stops a monitor from reading, as if its process were suspended. The NATS
// server slows senders only a little before it drops the monitor.
func TestWatch_StoppedMonitorDoesNotSlowPuts(t *testing.T) {
	needs.Time(t)
	needs.Speed(t)
	c := newCluster(t)
	value := strings.Repeat("x", 256<<10)
	puts := func() (all, slowest time.Duration) {
		for i := range 400 { // 100 MB: more than a server keeps for a connection
			took := c.put(fmt.Sprint("l", i%10), value)
			all, slowest = all+took, max(slowest, took)
		}
		return all, slowest
	}
	before, slowestBefore := puts()
	conn, err := net.Dial("tcp", strings.TrimPrefix(c.broker.URL(), "nats://"))
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	if _, err := io.WriteString(conn, "CONNECT {\"verbose\":false}\r\nSUB dht.> 1\r\nPING\r\n"); err != nil {
		t.Fatal(err)
	}
	for pong := ""; !strings.Contains(pong, "PONG"); {
		b := make([]byte, 4096)
		n, err := conn.Read(b)
		if err != nil {
			t.Fatal(err)
		}
		pong += string(b[:n])
	}
	after, slowest := puts()
	if after > 4*before+time.Second || slowest > 4*slowestBefore+time.Second {
		t.Errorf("puts took %v before, the slowest %v; %v with a monitor that does not read, the slowest %v", before, slowestBefore, after, slowest)
	}
}
