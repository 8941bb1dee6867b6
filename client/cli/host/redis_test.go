package host_test

import (
	"bufio"
	"fmt"
	"io"
	"net"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"dht/client/cli/host"
	"dht/client/cli/host/hosttest"
	"dht/configs"
	"dht/events"
	"dht/nodes/nodetest/needs"
)

// redisCluster starts the routed nodes linux, mac and android, each with a Redis port and its own NATS server.
func redisCluster(t *testing.T, copies events.Copies, adjust ...func(*configs.Config)) (*configs.Config, map[string]*host.Node) {
	t.Helper()
	if testing.Short() {
		t.Skip("starts three nodes")
	}
	c := routed(t)
	c.Copies = copies
	for i := range c.Nodes {
		c.Nodes[i].TCP = needs.Addr(t)
	}
	for _, f := range adjust {
		f(c)
	}
	nodes, err := hosttest.Start(t.Context(), c)
	t.Cleanup(func() {
		for _, n := range nodes {
			hosttest.Close(t, n)
		}
	})
	if err != nil {
		t.Fatal(err)
	}
	return c, nodes
}

// redisClient is a RESP3 connection.
type redisClient struct {
	t    *testing.T
	conn net.Conn
	in   *bufio.Reader
}

func dialRedis(t *testing.T, n *host.Node) *redisClient {
	t.Helper()
	conn, err := net.Dial("tcp", n.TCPAddr().String())
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { conn.Close() })
	c := &redisClient{t, conn, bufio.NewReader(conn)}
	c.do("HELLO 3")
	return c
}

// do sends a pipeline of inline commands, and returns the last reply. An error reply ends the test.
func (c *redisClient) do(commands ...string) (reply string) {
	c.t.Helper()
	if _, err := io.WriteString(c.conn, strings.Join(commands, "\r\n")+"\r\n"); err != nil {
		c.t.Fatal(err)
	}
	for range commands {
		reply = c.read()
	}
	return reply
}

// read returns the next reply or pushed message, with its elements separated by spaces.
func (c *redisClient) read() string {
	c.t.Helper()
	_ = c.conn.SetDeadline(time.Now().Add(30 * time.Second))
	line, err := c.in.ReadString('\n')
	if err != nil || line[0] == '-' {
		c.t.Fatalf("read %q: %v", line, err)
	}
	text := strings.TrimSpace(line[1:])
	n, _ := strconv.Atoi(text)
	switch line[0] {
	case '_':
		return "nil"
	case '$':
		line, _ = c.in.ReadString('\n')
		return strings.TrimSpace(line)
	case '%':
		n *= 2
	case '*', '>':
	default:
		return text
	}
	elements := make([]string, n)
	for i := range elements {
		elements[i] = c.read()
	}
	return strings.Join(elements, " ")
}

// A message that is published through any node right after the confirmation arrives, over routes and leaf links.
func TestSubscribe_ConfirmedByAllNodes(t *testing.T) {
	t.Parallel()
	_, nodes := redisCluster(t, 1, func(c *configs.Config) {
		c.Nodes[0].Hub = needs.Addr(t)
		c.Nodes[2].Leaf, c.Nodes[2].Route, c.Nodes[2].Bus = true, "", ""
	})
	subscribers, publishers := map[string]*redisClient{}, map[string]*redisClient{}
	for name, n := range nodes {
		subscribers[name], publishers[name] = dialRedis(t, n), dialRedis(t, n)
	}
	awaitRoutes(t, nodes)
	for i := range needs.Many(300) {
		for to, subscriber := range subscribers {
			for from, publisher := range publishers {
				subscriber.do([]string{"SUBSCRIBE news", "PSUBSCRIBE n*"}[i%2])
				text := fmt.Sprint(from, "-to-", to, "-", i)
				publisher.do("PUBLISH news " + text)
				if got := subscriber.read(); !strings.HasSuffix(got, text) {
					t.Fatalf("received %q, want %s", got, text)
				}
				subscriber.do([]string{"UNSUBSCRIBE", "PUNSUBSCRIBE"}[i%2])
			}
		}
	}
}

// awaitRoutes waits until the NATS servers of linux and mac reach all nodes.
func awaitRoutes(t *testing.T, nodes map[string]*host.Node) {
	t.Helper()
	for _, from := range []string{"linux", "mac"} {
		conn, err := nats.Connect(nodes[from].NATSAddr())
		if err != nil {
			t.Fatal(err)
		}
		defer conn.Close()
		for to := range nodes {
			for until := time.Now().Add(time.Minute); ; <-time.After(10 * time.Millisecond) {
				if _, err = conn.Request("dht.node."+to+".info", nil, time.Second); err == nil {
					break
				} else if time.Now().After(until) {
					t.Fatalf("%s does not reach %s: %v", from, to, err)
				}
			}
		}
	}
}
