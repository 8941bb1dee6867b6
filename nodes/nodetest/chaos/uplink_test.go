//go:build unix

package chaos_test

import (
	"bytes"
	"context"
	"crypto/rand"
	"fmt"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"dht/events"
	"dht/nodes/nodetest/hosts"
	"dht/nodes/nodetest/needs"
	"dht/nodes/tcp/resp"
)

// TestHosts_NarrowUplink stores a value through a node whose uplink needs twice the default timeout for one copy.
func TestHosts_NarrowUplink(t *testing.T) {
	needs.Time(t)
	t.Parallel()
	machines, redis := startThreeCopies(t)
	a, c, key := machines["a"], machines["c"], "k"
	for !strings.Contains(a.start(t, "dht explain --json "+key).wait(true).output(), `"owners":["c"`) {
		key += "k"
	}
	if !eventually(t, startTimeout, func(context.Context) bool { return redis(c, "SET", key, "short").Kind == '+' }) {
		t.Fatal("the cluster does not start")
	}

	c.Set(hosts.Link{Up: 2_000_000, Down: 20_000_000, Delay: 20 * time.Millisecond})
	value, before := make([]byte, 1_000_000), c.Traffic()
	rand.Read(value)
	stored := make(chan resp.Reply, 1)
	go func() { stored <- redis(c, "SET", key, string(value)) }()
	overtaking := 0 // short requests that began and ended while the value was on the link
	for len(stored) == 0 && pause(t.Context(), pollInterval) {
		begun := c.Traffic().Since(before).Sent > 100_000
		if reply := redis(c, "GET", "absent"); reply.Kind != '-' && begun && len(stored) == 0 {
			overtaking++
		}
	}
	if reply := <-stored; reply.Kind != '+' || overtaking < 2 {
		t.Errorf("SET: %s, and %d short requests overtook it; want OK and at least 2", reply.Text, overtaking)
	}
	for name, m := range machines {
		if !eventually(t, startTimeout, func(context.Context) bool {
			info, err := events.DecodeInfo(redis(m, "DHT", "info").Text)
			return err == nil && info.Bytes >= int64(len(value))
		}) {
			t.Errorf("%s does not get the value", name)
		}
	}
	if sent := c.Traffic().Since(before).Sent; sent >= 3*int64(len(value)) {
		t.Errorf("the uplink has carried %d bytes, more than a copy for each other owner", sent)
	}
	if reply := redis(a, "GET", key); !bytes.Equal(reply.Text, value) {
		t.Errorf("GET: got %.100q, want the value", reply.Text)
	}
}

// startThreeCopies starts the nodes a, b and c on machines of their own. redis sends a command to a machine's own node.
func startThreeCopies(t *testing.T) (machines map[string]machine, redis func(at machine, words ...string) resp.Reply) {
	_, machines = addMachines(t, "a", "b", "c")
	a := machines["a"]
	addresses := fmt.Sprintf("a=%s b=%s c=%s", a.Addr(), machines["b"].Addr(), machines["c"].Addr())
	a.start(t, "dht init home --copies 3 "+addresses).wait(true)
	var running []*process
	for name, m := range machines {
		file := filepath.Join(a.dir, "home", "hosts", name, "cluster.toml")
		running = append(running, m.start(t, "dht -c "+file+" node "+name))
	}
	for _, p := range running {
		p.await(readyPattern)
	}
	login, err := credentialsOf(filepath.Join(a.dir, "home"))
	if err != nil {
		t.Fatal(err)
	}
	return machines, func(at machine, words ...string) (reply resp.Reply) {
		args := make([][]byte, len(words))
		for i, word := range words {
			args[i] = []byte(word)
		}
		if err := at.Do(func() error {
			conn, err := login.dial(at.Addr().String() + ":7401")
			if err != nil {
				return err
			}
			defer conn.Close()
			if err = conn.SetDeadline(time.Now().Add(startTimeout)); err == nil {
				reply, err = resp.Once(conn, args...)
			}
			return err
		}); err != nil {
			t.Errorf("%s: %v", words[0], err)
		}
		return reply
	}
}
