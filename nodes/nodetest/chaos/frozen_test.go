//go:build unix

package chaos_test

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"dht/client"
	"dht/events"
	"dht/nodes/nodetest/needs"
	"dht/nodes/tcp/resp"
)

// Writes time out on every path while their node is frozen. When it wakes, it executes none of them. At three copies
// their keys have been deleted meanwhile.
func TestFrozen_TimedOutWritesAreNotExecuted(t *testing.T) {
	needs.Time(t)
	t.Parallel()
	for _, copies := range []int{1, 3} {
		t.Run(fmt.Sprint("copies=", copies), func(t *testing.T) {
			c := newCluster(t, copies, slices.Concat([]string{`prefix "k"`}, defaultRules[1:]))
			c.awaitRecovery()
			healthy, writers := c.client(1), c.writersToFirstNode()
			for path, put := range writers {
				if err := put("k-awake-" + path); err != nil {
					t.Fatalf("%s: %v", path, err)
				}
			}
			c.signal(0, syscall.SIGSTOP)
			_, _ = syscall.Wait4(c.nodes[0].Process.Pid, nil, syscall.WUNTRACED, nil)
			var writing sync.WaitGroup
			for path, put := range writers {
				writing.Go(func() { t.Logf("%s: %v", path, put("k-"+path)) })
			}
			writing.Wait()
			for path := range writers {
				deleted := func(ctx context.Context) bool { _, err := healthy.Delete(ctx, []byte("k-"+path)); return err == nil }
				if copies > 1 && !eventually(t, requestTimeout, deleted) {
					t.Fatalf("cannot delete the key of %s", path)
				}
			}
			c.signal(0, syscall.SIGCONT)
			if !eventually(t, requestTimeout, func(context.Context) bool { return writers["http"]("k-awake") == nil }) {
				t.Fatal("the node takes no writes after it has woken")
			}
			c.awaitRecovery()
			for path := range writers {
				if r, err := healthy.Get(t.Context(), []byte("k-"+path)); !errors.Is(err, events.ErrNotFound) {
					t.Errorf("%s: got %q, %v; want no value", path, r.Value, err)
				}
			}
		})
	}
}

// plainTimeout is the timeout of clients that send no deadline. A node notices a pause of that length.
const plainTimeout = 4 * time.Second

// timeoutAt returns how long such a client waits for a node. One that is awake must report the timeout itself, and its
// write is valid until then, which is later if disks are slow.
func timeoutAt(node int) time.Duration {
	if node == 0 {
		return plainTimeout
	}
	return time.Minute
}

// writersToFirstNode returns a function that puts a key for each path that leads to the first node.
func (c *cluster) writersToFirstNode() map[string]func(key string) error {
	ctx, value := c.t.Context(), []byte("old")
	library := func(cl *client.Client) func(string) error {
		return func(key string) error { _, err := cl.Put(ctx, []byte(key), value); return err }
	}
	routed := func(o client.Options) func(string) error {
		o.Servers = []string{"nats://" + c.addr(bus, 1, 1)}
		return library(c.connect(func(context.Context) (*client.Client, error) { return client.Connect(o) }))
	}
	conn, err := nats.Connect(c.addr(bus, 1, 1))
	if err != nil {
		c.t.Fatal(err)
	}
	c.t.Cleanup(conn.Close)
	return map[string]func(string) error{
		"library":   routed(client.Options{}),
		"addressed": routed(client.Options{Route: client.RouteAddressed}),
		"broadcast": routed(client.Options{Route: client.RouteBroadcast}),
		"entry":     library(c.clientTCP(0)),
		"relayed":   library(c.clientTCP(1)),

		"redis":           c.redisWriter(0, "SET", "KEY", "old"),
		"redis-forwarded": c.redisWriter(1, "SET", "KEY", "old"),
		"script":          c.redisWriter(0, "EVAL", "redis.call('MSET', KEYS[1], 1, KEYS[2], 1)", "2", "KEY", "k2"),
		"http":            c.httpWriter(0),
		"http-other-node": c.httpWriter(1),
		"nats": func(key string) error {
			_, err := conn.Request("dht.node.a.put", fmt.Appendf(nil, `{"key":%q,"value":"old"}`, key), plainTimeout)
			return err
		},
	}
}

// redisWriter returns a function that sends a command to a node, with its argument in place of the word KEY.
func (c *cluster) redisWriter(node int, command ...string) func(key string) error {
	conn, err := net.Dial("tcp", c.addr(tcp, node, node))
	if err != nil {
		c.t.Fatal(err)
	}
	c.t.Cleanup(func() { _ = conn.Close() })
	return func(key string) error {
		var args [][]byte
		for _, word := range command {
			args = append(args, []byte(word))
		}
		args[slices.Index(command, "KEY")] = []byte(key)
		_ = conn.SetDeadline(time.Now().Add(timeoutAt(node)))
		reply, err := resp.Once(conn, args...)
		if reply.Kind == '-' {
			return errors.New(string(reply.Text))
		}
		return err
	}
}

// httpWriter returns a function that puts a key through a node. Like a proxy, it keeps the connection open after a
// timeout.
func (c *cluster) httpWriter(node int) func(key string) error {
	return func(key string) error {
		addr := c.addr(httpAPI, node, node)
		conn, err := net.Dial("tcp", addr)
		if err != nil {
			return err
		}
		c.t.Cleanup(func() { _ = conn.Close() })
		_ = conn.SetDeadline(time.Now().Add(timeoutAt(node)))
		r, _ := http.NewRequest(http.MethodPut, "http://"+addr+"/v1/keys/"+key, strings.NewReader("old"))
		if err := r.Write(conn); err != nil {
			return err
		}
		response, err := http.ReadResponse(bufio.NewReader(conn), r)
		if err == nil && response.StatusCode != http.StatusOK {
			body, _ := io.ReadAll(response.Body)
			err = fmt.Errorf("%s: %s", response.Status, body)
		}
		return err
	}
}
