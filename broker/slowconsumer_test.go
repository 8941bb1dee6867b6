package broker_test

import (
	"bytes"
	"encoding/json"
	"fmt"
	"log/slog"
	"net"
	"net/http/httptest"
	"runtime"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"dht/broker"
	"dht/nodes/nodetest/needs"
)

// Thirty subscribers that never read use little memory together and are disconnected. A subscriber that does read
// receives every message.
func TestBroker_LimitsMemoryForStalledSubscribers(t *testing.T) {
	needs.Speed(t)
	var log bytes.Buffer // read when the server is closed
	b := open(t, broker.Options{Name: "deaf", Logger: slog.New(slog.NewTextHandler(&log, nil))})
	const stalled = 30
	for range stalled {
		subscribeAndStall(t, b, "loud")
	}
	publisher, reader := connect(t, b), connect(t, b, nats.NoReconnect())
	sub, err := reader.SubscribeSync("loud")
	if err != nil {
		t.Fatal(err)
	}
	if err := reader.Flush(); err != nil {
		t.Fatal(err)
	}
	const size, messages, ahead = 256 << 10, 800, 16
	message := make([]byte, size)
	before, peak := heap(true), uint64(0)
	for i := range messages + ahead {
		if i < messages {
			if err := publisher.Publish("loud", message); err != nil {
				t.Fatal(err)
			}
		}
		if i < ahead {
			continue
		}
		if _, err := sub.NextMsg(needs.Patience); err != nil {
			t.Fatalf("the reading subscriber did not receive message %d: %v", i-ahead, err)
		}
		peak = max(peak, heap(false))
	}
	t.Logf("heap: %d MB at the peak, %d MB before", peak>>20, before>>20)
	if peak > before+512<<20 {
		t.Errorf("%d stalled subscribers use %d MB, want at most 512", stalled, (peak-before)>>20)
	}
	needs.Until(t, "waiting until only the publisher and the reading subscriber are connected",
		func() bool { return connections(t, b) == 2 })
	b.Close()
	if logged := strings.Count(log.String(), " clients="); logged != 1 { // the NATS server also warns on a busy machine
		t.Errorf("the disconnected clients were logged %d times, want once:\n%s", logged, &log)
	}
}

// With a small backlog, a subscriber that never reads is disconnected within seconds and its memory is freed. A
// subscriber that reads slowly stays connected.
func TestBroker_DisconnectsStalledSubscriber(t *testing.T) {
	if testing.Short() {
		t.Skip("takes long")
	}
	b := open(t, broker.Options{Name: "still"})
	before := heap(true)
	subscribeAndStall(t, b, "loud")
	slow := subscriber(t, b, "loud")
	read, stop := make(chan error, 1), make(chan struct{})
	go func() { read <- readSlowly(slow, stop) }() // from the start: on a busy machine publishing takes seconds
	publisher := connect(t, b)
	for range 30 { // below every limit
		if err := publisher.Publish("loud", make([]byte, 512<<10)); err != nil {
			t.Fatal(err)
		}
		if err := publisher.Flush(); err != nil {
			t.Fatal(err)
		}
	}
	needs.Until(t, "waiting until one client is closed", func() bool { return connections(t, b) < 3 })
	close(stop)
	if err := <-read; err != nil {
		t.Errorf("the slow reader was disconnected: %v", err)
	}
	if left := connections(t, b); left != 2 {
		t.Errorf("got %d connections, want 2: the publisher and the slow reader", left)
	}
	slow.Close()
	needs.Until(t, "waiting until the memory of the closed connections is freed",
		func() bool { return heap(true) < before+16<<20 })
}

// readSlowly reads 160 KB per second.
func readSlowly(conn net.Conn, stop <-chan struct{}) error {
	tick := time.NewTicker(100 * time.Millisecond)
	defer tick.Stop()
	for part := make([]byte, 16<<10); ; {
		select {
		case <-stop:
			return nil
		case <-tick.C:
			if _, err := conn.Read(part); err != nil {
				return err
			}
		}
	}
}

// connections returns the number of the server's clients.
func connections(t *testing.T, b *broker.Broker) int {
	t.Helper()
	w := httptest.NewRecorder()
	b.Monitor().ServeHTTP(w, httptest.NewRequest("GET", "/connz", nil))
	var body struct {
		Connections int `json:"num_connections"`
	}
	if err := json.Unmarshal(w.Body.Bytes(), &body); err != nil {
		t.Fatal(err)
	}
	return body.Connections
}

// subscribeAndStall subscribes to a subject and never reads a message.
func subscribeAndStall(t *testing.T, b *broker.Broker, subject string) {
	t.Helper()
	if err := subscriber(t, b, subject).(*net.TCPConn).SetReadBuffer(4096); err != nil {
		t.Fatal(err)
	}
}

// subscriber returns a raw connection that is subscribed to subject.
func subscriber(t *testing.T, b *broker.Broker, subject string) net.Conn {
	t.Helper()
	conn, err := net.Dial("tcp", strings.TrimPrefix(b.URL(), "nats://"))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { conn.Close() })
	if _, err := fmt.Fprintf(conn, "CONNECT {\"verbose\":false}\r\nSUB %s 1\r\nPING\r\n", subject); err != nil {
		t.Fatal(err)
	}
	for read := ""; !strings.Contains(read, "PONG"); { // PONG confirms the subscription
		part := make([]byte, 1024)
		n, err := conn.Read(part)
		if err != nil {
			t.Fatal(err)
		}
		read += string(part[:n])
	}
	return conn
}

// heap returns the size of the heap in use, after garbage collection if collect is set.
func heap(collect bool) uint64 {
	if collect {
		for range 3 { // objects in a sync.Pool survive two collections
			runtime.GC()
		}
	}
	var m runtime.MemStats
	runtime.ReadMemStats(&m)
	return m.HeapInuse
}

// Clients that request many values of 1 MB at once and keep reading receive them all, alone or concurrently.
func TestBroker_DeliversLargeReplies(t *testing.T) {
	needs.Speed(t)
	b := open(t, broker.Options{Name: "large"})
	node, err := nats.Connect("", b.InProcess())
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(node.Close)
	value := make([]byte, 1<<20-1024)
	if _, err := node.Subscribe("get", func(m *nats.Msg) { _ = m.Respond(value) }); err != nil {
		t.Fatal(err)
	}
	if err := node.Flush(); err != nil {
		t.Fatal(err)
	}
	for _, clients := range []int{1, 4} {
		var wait sync.WaitGroup
		for range clients {
			client := connect(t, b, nats.NoReconnect())
			wait.Go(func() {
				if err := requestAll(client, 128/clients); err != nil {
					t.Errorf("with %d clients: %v", clients, err)
				}
			})
		}
		wait.Wait()
	}
}

// requestAll sends count requests before it reads the first reply.
func requestAll(client *nats.Conn, count int) error {
	inbox := nats.NewInbox()
	sub, err := client.SubscribeSync(inbox)
	if err != nil {
		return err
	}
	if err := sub.SetPendingLimits(-1, -1); err != nil {
		return err
	}
	for range count {
		if err := client.PublishRequest("get", inbox, nil); err != nil {
			return err
		}
	}
	for i := range count {
		if _, err := sub.NextMsg(needs.Patience); err != nil {
			return fmt.Errorf("reply %d of %d: %w", i, count, err)
		}
	}
	return client.Flush() // detects a disconnect: the replies may have arrived in spite of one
}

func TestBroker_Interest(t *testing.T) {
	one := open(t, broker.Options{Name: "one", Cluster: "c"})
	two := open(t, broker.Options{Name: "two", Cluster: "c", Routes: []string{one.RouteAddr().String()}})
	if one.Interest("loud.er") {
		t.Error("Interest = true before any subscription, want false")
	}
	sub, err := connect(t, two).Subscribe("loud.>", func(*nats.Msg) {})
	if err != nil {
		t.Fatal(err)
	}
	interest := func(want bool) {
		t.Helper()
		if !needs.Poll(needs.Patience, func() bool { return one.Interest("loud.er") == want }) {
			t.Fatalf("Interest in a subject of the other server = %v, want the opposite", !want)
		}
	}
	interest(true)
	if err := sub.Unsubscribe(); err != nil {
		t.Fatal(err)
	}
	interest(false)
}
