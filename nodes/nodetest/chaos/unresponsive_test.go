//go:build unix

package chaos_test

import (
	"fmt"
	"net"
	"sync"
	"syscall"
	"testing"
	"time"

	"dht/nodes/nodetest/needs"
	"dht/nodes/tcp/resp"
)

// A node is paused, like a sleeping laptop, so its connections stay open. Requests through the other nodes succeed.
// TestDo_UnresponsiveOwnerDelaysLittle, in package coordinator, checks in virtual time that they do not wait for it.
func TestUnresponsiveOwner(t *testing.T) {
	needs.Time(t)
	const keys = 100
	c := newCluster(t, 3)
	for i := range nodes {
		c.redis(i, keys, "SET", "old") // also connects all nodes to each other
	}
	c.signal(nodes-1, syscall.SIGSTOP)
	var wait sync.WaitGroup
	for i := range nodes - 1 {
		wait.Go(func() {
			gets, sets := c.redis(i, keys, "GET"), c.redis(i, keys, "SET", "new")
			t.Logf("through %s: the longest GET took %v, the longest SET %v", name(i), gets, sets)
		})
	}
	wait.Wait()
}

// redis sends a command for many keys through node i, one at a time, and returns the longest latency.
func (c *cluster) redis(i, keys int, command string, value ...string) (longest time.Duration) {
	conn, err := net.Dial("tcp", c.addr(tcp, i, i))
	if err != nil {
		c.t.Error(err)
		return 0
	}
	defer conn.Close()
	for k := range keys {
		args := [][]byte{[]byte(command), fmt.Appendf(nil, "%s-%d", name(i), k)}
		for _, v := range value {
			args = append(args, []byte(v))
		}
		begun := time.Now()
		_ = conn.SetDeadline(begun.Add(needs.Patience))
		reply, err := resp.Once(conn, args...)
		longest = max(longest, time.Since(begun))
		if err != nil || reply.Kind == '-' {
			c.t.Errorf("%s %s through %s: %q, %v", command, args[1], name(i), reply.Text, err)
			return longest
		}
	}
	return longest
}
