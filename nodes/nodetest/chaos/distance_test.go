//go:build unix

package chaos_test

import (
	"context"
	"crypto/rand"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"dht/events"
	"dht/nodes/nodetest/hosts"
	"dht/nodes/nodetest/needs"
	"dht/nodes/tcp/resp"
)

// TestHosts_Leaf counts the bytes of an idle leaf, and then sends long values over its connection in both directions.
func TestHosts_Leaf(t *testing.T) {
	needs.Time(t)
	t.Parallel()
	_, machines := addMachines(t, "linux", "mac", "phone")
	linux, phone := machines["linux"], machines["phone"]
	linux.start(t, fmt.Sprintf("dht init home --copies 1 linux=%s mac=%s phone",
		linux.Addr(), machines["mac"].Addr())).wait(true)
	running := map[string]*process{}
	for name, m := range machines {
		file := filepath.Join(linux.dir, "home", "hosts", name, "cluster.toml")
		running[name] = m.start(t, "dht -c "+file+" node "+name)
	}
	key := "k"
	for _, p := range running {
		p.await(readyPattern)
	}
	for !strings.Contains(linux.start(t, "dht explain --json "+key).wait(true).output(), `"owners":["phone"]`) {
		key += "k"
	}

	interval := events.LeafInterval.Duration()
	beforeHeartbeat := func() { pause(t.Context(), events.LeafInterval.UntilBeat(time.Now().Add(time.Second))) }
	const perDay = 15e6
	limit, costs := int64(perDay*interval.Seconds()/(24*60*60)), []int64(nil)
	for beforeHeartbeat(); len(costs) == 0 || slices.Min(costs) > limit; { // the first intervals include the start
		if len(costs) == 6 {
			t.Fatalf("intervals cost %v bytes, want at most %d", costs, limit)
		}
		before := phone.Traffic()
		beforeHeartbeat()
		cost := phone.Traffic().Since(before)
		costs = append(costs, cost.Sent+cost.Received)
	}
	t.Logf("intervals cost %v bytes", costs)

	// Each value takes 8 s, and holds up a heartbeat or the replies to it.
	phone.Set(hosts.Link{Up: 1_000_000, Down: 1_000_000, Delay: 40 * time.Millisecond})
	value := make([]byte, 1_000_000)
	rand.Read(value) // leaf connections are compressed
	if err := os.WriteFile(filepath.Join(linux.dir, "value"), value, 0o600); err != nil {
		t.Fatal(err)
	}
	linux.start(t, "dht put --timeout 1m "+key+" < value").wait(true)
	beforeHeartbeat()
	if got := linux.start(t, "dht get --timeout 1m "+key).wait(true).output(); got != string(value) {
		t.Errorf("got %d bytes that are not the value", len(got))
	}
	for name, p := range running {
		if log := p.output(); strings.Contains(log, "reconnecting") || strings.Contains(log, "is lost") {
			t.Errorf("the leaf's connection was dropped; %s logs:\n%s", name, log)
		}
	}
}

// TestHosts_FarApartWithoutTLS starts three nodes that are 400 ms apart at the same time, so that their NATS servers
// dial each other at once. Then a fourth starts with a file that is ahead of the cluster, and waits to be added.
func TestHosts_FarApartWithoutTLS(t *testing.T) {
	needs.Time(t)
	t.Parallel()
	names := []string{"a", "b", "c", "d"}
	_, machines := addMachines(t, names...)
	start := func(name string, members []string) *process {
		text := "name = \"far\"\nepoch = 1\ncopies = 3\n"
		for _, member := range members {
			text += fmt.Sprintf("[[node]]\nname = %q\nrule = \"otherwise\"\n"+
				"tcp = \"%[2]s:7401\"\nroute = \"%[2]s:6222\"\nbus = \"%[2]s:4222\"\n", member, machines[member].Addr())
		}
		m := machines[name]
		if err := os.WriteFile(filepath.Join(m.dir, "far.toml"), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		m.Set(hosts.Link{Delay: 200 * time.Millisecond})
		return m.start(t, "dht -c far.toml node --insecure "+name)
	}
	for _, name := range names[:3] {
		start(name, names[:3])
	}
	var info events.Info
	hasAllRoutes := func(name string) func(context.Context) bool {
		return func(context.Context) bool {
			info = machines[name].info()
			return info.Node != "" && !info.Filling && !slices.ContainsFunc(info.Links, func(l events.Link) bool {
				return l.Path == events.PathRoute && l.State != events.LinkUp
			})
		}
	}
	for _, name := range names[:3] {
		if !eventually(t, time.Minute, hasAllRoutes(name)) {
			t.Fatalf("%s lacks a route; its links are %+v", name, info.Links)
		}
	}
	newcomer, want := start("d", names), info.Map
	newcomer.await(readyPattern)
	if !eventually(t, time.Minute, hasAllRoutes("d")) || info.Map != want {
		t.Errorf("the newcomer has map %s, want %s", info.Map, want)
	}
}

// info returns the info of the machine's node, which has no TLS. It is zero if the node does not answer.
func (m machine) info() (info events.Info) {
	_ = m.Do(func() error {
		conn, err := credentials{}.dial(m.Addr().String() + ":7401")
		if err != nil {
			return err
		}
		defer conn.Close()
		reply, err := resp.Once(conn, []byte("DHT"), []byte(events.OpInfo))
		if err == nil {
			info, err = events.DecodeInfo(reply.Text)
		}
		return err
	})
	return info
}
