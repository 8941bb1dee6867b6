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

	"dht/nodes/nodetest/hosts"
	"dht/nodes/nodetest/needs"
	"dht/nodes/tcp/resp"
)

// TestHosts_NarrowUplink stores a value through a node whose uplink needs twice the default timeout for one copy.
func TestHosts_NarrowUplink(t *testing.T) {
	needs.Time(t)
	t.Parallel()
	_, machines := addMachines(t, "a", "b", "c")
	a, c := machines["a"], machines["c"]
	addresses := fmt.Sprintf("a=%s b=%s c=%s", a.Addr(), machines["b"].Addr(), c.Addr())
	a.start(t, "dht init home --copies 3 "+addresses).wait(true)
	var running []*process
	for name, m := range machines {
		file := filepath.Join(a.folder, "home", "hosts", name, "cluster.toml")
		running = append(running, m.start(t, "dht -c "+file+" node "+name))
	}
	for _, p := range running {
		p.await(readyPattern)
	}
	key := "k"
	for !strings.Contains(a.start(t, "dht explain --json "+key).wait(true).output(), `"owners":["c"`) {
		key += "k"
	}
	login, err := credentialsOf(filepath.Join(a.folder, "home"))
	if err != nil {
		t.Fatal(err)
	}
	redis := func(at machine, args ...[]byte) (reply resp.Reply) {
		if err := at.Do(func() error {
			conn, err := login.dial(at.Addr().String() + ":7401")
			if err != nil {
				return err
			}
			defer conn.Close()
			if err = conn.SetDeadline(time.Now().Add(2 * time.Minute)); err == nil {
				reply, err = resp.Once(conn, args...)
			}
			return err
		}); err != nil {
			t.Errorf("%s: %v", args[0], err)
		}
		return reply
	}
	if !eventually(t, startsWithin, func(context.Context) bool {
		return redis(c, []byte("SET"), []byte(key), []byte("short")).Kind == '+'
	}) {
		t.Fatal("the cluster does not start")
	}

	c.Set(hosts.Link{Up: 2_000_000, Down: 20_000_000, Delay: 20 * time.Millisecond})
	value, before := make([]byte, 1_000_000), c.Traffic()
	rand.Read(value)
	stored := make(chan resp.Reply, 1)
	go func() { stored <- redis(c, []byte("SET"), []byte(key), value) }()
	between := 0 // short requests that began and ended while the first copy was on the link
	for len(stored) == 0 && pause(t.Context(), lookEvery) {
		sent := c.Traffic().Since(before).Sent
		if reply := redis(c, []byte("GET"), []byte("absent")); reply.Kind == '-' {
			t.Errorf("a short request beside the long one: %s", reply.Text)
		} else if sent > 100_000 && c.Traffic().Since(before).Sent < 1_000_000 {
			between++
		}
	}
	if reply := <-stored; reply.Kind != '+' || between == 0 {
		t.Errorf("SET: %s; %d short requests overtook it", reply.Text, between)
	}
	if reply := redis(a, []byte("GET"), []byte(key)); !bytes.Equal(reply.Text, value) {
		t.Errorf("GET: %.100q", reply.Text)
	}
	if sent := c.Traffic().Since(before).Sent; sent > 2_500_000 {
		t.Errorf("the uplink has carried %d bytes", sent)
	}
}
