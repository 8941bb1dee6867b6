package host_test

import (
	"bufio"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"
	"testing"

	"github.com/nats-io/nats.go"

	"dht/client/cli/host"
	"dht/client/cli/host/hosttest"
	"dht/client/dhttest"
	"dht/events"
	"dht/nodes/nodetest/needs"
)

// redisOnce sends a command on a new connection, which stays open. It returns the first line of the reply.
func redisOnce(t *testing.T, n *host.Node, command string) string {
	t.Helper()
	return redisAt(t, n.TCPAddr().String(), command)
}

// redisAt is like redisOnce for an address.
func redisAt(t *testing.T, addr, command string) string {
	t.Helper()
	conn, err := net.Dial("tcp", addr)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { conn.Close() })

	if _, err := fmt.Fprint(conn, command, "\r\n"); err != nil {
		t.Fatal(err)
	}
	line, err := bufio.NewReader(conn).ReadString('\n')
	if err != nil || line[0] == '-' {
		t.Fatalf("%s: %s, %v", command, line, err)
	}
	return strings.TrimSpace(line[1:])
}

func TestPubSub_CountsTheSubscribersOfALeaf(t *testing.T) {
	needs.Speed(t) // a node that takes a second to answer is not asked again
	link := newRadio(t)
	members := []events.Member{{Name: "linux", Rule: "otherwise"}, {Name: "phone", Rule: "otherwise"}}
	config := hosttest.Config(events.Cluster{Name: "home", Epoch: 1, Copies: 1, Nodes: members}, "", t.TempDir())
	config.Nodes[0].Hub = link.hub
	config.Nodes[0].TCP = needs.Addr(t) // not port 0: the phone dials it, and takes a refusal to mean that linux is down
	config.Nodes[1].TCP = needs.Addr(t)
	config.Nodes[1].Bus = ""
	config.Nodes[1].Leaf = true
	linux := start(t, config, config.Nodes[0])

	throughRadio := *config
	throughRadio.Nodes = slices.Clone(config.Nodes)
	throughRadio.Nodes[0].Hub = link.listener.Addr().String()
	phone := start(t, &throughRadio, config.Nodes[1])
	for _, n := range []*host.Node{linux, phone} {
		if err := n.Filled(t.Context()); err != nil {
			t.Fatal(err)
		}
	}

	bus, err := nats.Connect(linux.NATSAddr())
	if err != nil {
		t.Fatal(err)
	}
	defer bus.Close()
	const subject = "dht.peer.phone.subscribers"
	if _, err := bus.Request(subject, []byte("{}"), needs.Patience); !errors.Is(err, nats.ErrNoResponders) {
		t.Errorf("a leaf without subscribers: got %v, want no query to reach it", err)
	}

	patterns := func(n *host.Node) string { return redisOnce(t, n, "PUBSUB NUMPAT") }
	redisOnce(t, linux, "PSUBSCRIBE linux.*")
	redisOnce(t, phone, "PSUBSCRIBE phone.*")
	if a, b := patterns(linux), patterns(phone); a != "2" || b != "2" {
		t.Errorf("linux counts %s patterns and the phone %s, want 2", a, b)
	}

	queries, err := bus.SubscribeSync(subject)
	if err != nil || bus.Flush() != nil {
		t.Fatal(err)
	}
	link.cut()
	for range 3 {
		if got := patterns(linux); got != "2" {
			t.Errorf("with the phone cut off, linux counts %s patterns, want also the one that was announced", got)
		}
	}

	// linux does not wait for the second query to leave its connection, so it may still be on its way.
	for _, purpose := range []string{"that a count waits for", "for the phone's return"} {
		if _, err := queries.NextMsg(needs.Patience); err != nil {
			t.Fatalf("the query %s: %v", purpose, err)
		}
	}
	if n, _, _ := queries.Pending(); n != 0 {
		t.Errorf("the phone was sent %d further queries, although it had not answered", n)
	}
	needs.Until(t, "the phone is not asked again", func() bool {
		patterns(linux)
		n, _, _ := queries.Pending()
		return n > 0
	})
}

// A node that starts later learns of the subscriptions too, and those of a node that has stopped do not count.
func TestPublish_CountsTheSubscribersOfAllNodes(t *testing.T) {
	needs.Time(t)
	t.Parallel()
	cluster := dhttest.NewCluster(t, 3, dhttest.Copies(3))
	send := func(node int, command string) string { return redisAt(t, cluster.Nodes[node].Redis, command) }
	want := func(count string) {
		t.Helper()
		needs.Eventually(t, func() error {
			for _, command := range []string{"PUBLISH news x", `EVAL "return redis.call('PUBLISH', 'news', 'x')" 1 k`} {
				if got := send(0, command); got != count {
					return fmt.Errorf("%s: got %s, want %s", command, got, count)
				}
			}
			return nil
		})
	}

	send(1, "SUBSCRIBE news")
	send(2, "PSUBSCRIBE n*")
	send(2, "SUBSCRIBE sport")
	want("2")

	cluster.Nodes[0].Stop()
	cluster.Nodes[0].Start()
	want("2")

	cluster.Nodes[1].Stop()
	cluster.Nodes[1].Start()
	want("1")
}
