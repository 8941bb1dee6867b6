//go:build unix

package chaos_test

import (
	"bytes"
	"context"
	"crypto/rand"
	"encoding/json"
	"fmt"
	"math"
	"net/http"
	"os"
	"os/exec"
	"strings"
	"testing"
	"time"

	"dht/client"
	"dht/nodes/nodetest/hosts"
	"dht/nodes/nodetest/needs"
)

// TestFarClient runs commands on machines without a node, each behind a different slow link, with TLS and users.
func TestFarClient(t *testing.T) {
	needs.Time(t)
	t.Parallel()
	c := newHosts(t, false)
	c.checkAllNodes("at first")
	t.Run("commands", func(t *testing.T) {
		for name, test := range map[string]func(*testing.T, *cluster){
			"round trips": farRoundTrips, "long value": farLongValue, "loss": farWithLoss} {
			t.Run(name, func(t *testing.T) {
				t.Parallel()
				test(t, c)
			})
		}
	})
	c.machines[1].Set(hosts.Link{Delay: time.Second})
	t.Run("nearest server", func(t *testing.T) { dialsNearServer(t, c) })
	t.Run("web UI", func(t *testing.T) { showsNearNodesUp(t, c) })
	t.Run("HTTP put", func(t *testing.T) { putSkipsFarNode(t, c) })
}

// addClient adds a machine without a node.
func (c *cluster) addClient(t *testing.T, l hosts.Link) *hosts.Host {
	t.Helper()
	h, err := c.network.Add()
	if err != nil {
		t.Fatal(err)
	}
	h.Set(l)
	return h
}

// dhtOn runs a command on a host, and returns its output and its traffic. The command must succeed.
func (c *cluster) dhtOn(t *testing.T, h *hosts.Host, stdin []byte, args ...string) ([]byte, hosts.Traffic) {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), "dht", append([]string{"-c", c.files[0]}, args...)...)
	var stdout, stderr bytes.Buffer
	cmd.Env = append(os.Environ(), c.env...)
	cmd.Stdin, cmd.Stdout, cmd.Stderr = bytes.NewReader(stdin), &stdout, &stderr
	before := h.Traffic()
	if err := h.Do(cmd.Run); err != nil {
		t.Fatalf("dht %s: %v: %s", strings.Join(args, " "), err, &stderr)
	}
	return stdout.Bytes(), h.Traffic().Since(before)
}

func farRoundTrips(t *testing.T, c *cluster) {
	h := c.addClient(t, hosts.Link{Delay: 150 * time.Millisecond})
	c.dhtOn(t, h, nil, "put", "far", "away")
	const greeting = 1 // a NATS server's, which the counter misses because the client has sent no data for it
	for command, want := range map[string]int64{
		"get far": 5 - greeting, "status": 5 - greeting, "get far --tcp " + c.addr(tcp, 0, 0): 5} {
		got := int64(math.MaxInt64)
		for try := 0; try < 5 && got > want; try++ { // on a busy machine a request may be repeated
			_, cost := c.dhtOn(t, h, nil, strings.Fields(command)...)
			got = min(got, cost.RoundTrips)
		}
		if got != want {
			t.Errorf("dht %s: %d round trips, want %d", command, got, want)
		}
	}
}

// farLongValue moves a value that takes longer than the default timeout. It crosses the link once in each direction.
func farLongValue(t *testing.T, c *cluster) {
	h := c.addClient(t, hosts.Link{Delay: 40 * time.Millisecond, Up: 2_000_000, Down: 2_000_000})
	value := make([]byte, 700_000)
	_, _ = rand.Read(value)
	limit := int64(len(value)) * 7 / 4 // TCP retransmits what overflows the queue
	for _, route := range [][]string{nil, {"--tcp", c.addr(tcp, 0, 0)}} {
		if _, cost := c.dhtOn(t, h, value, append(route, "put", "long")...); cost.Sent > limit {
			t.Errorf("put %v: sent %d bytes, want at most 1.75 times the value", route, cost.Sent)
		}
	}
	if got, cost := c.dhtOn(t, h, nil, "get", "long"); !bytes.Equal(got, value) || cost.Received > limit {
		t.Errorf("get: received %d bytes for a value of %d", cost.Received, len(got))
	}
}

func farWithLoss(t *testing.T, c *cluster) {
	h := c.addClient(t, hosts.Link{Delay: 400 * time.Millisecond, Loss: 0.02})
	const keys = 300
	var file []byte
	for i := range keys {
		file = fmt.Appendf(file, "{\"key\":\"lossy/%d\",\"value\":\"%100d\"}\n", i, i)
	}
	c.dhtOn(t, h, file, "load", "-")
	if out, _ := c.dhtOn(t, h, nil, "dump", "--prefix", "lossy/"); bytes.Count(out, []byte("\n")) != keys {
		t.Errorf("the dump has %d of %d keys", bytes.Count(out, []byte("\n")), keys)
	}
}

func dialsNearServer(t *testing.T, c *cluster) {
	o := c.credentials.options()
	for i := range 2 {
		o.Servers = append(o.Servers, "nats://"+c.addr(bus, i, i))
	}
	for range 8 {
		conn, err := client.Dial(o)
		if err != nil {
			t.Fatal(err)
		}
		if addr := conn.ConnectedAddr(); addr != c.addr(bus, 0, 0) {
			t.Errorf("connected to the far server at %s", addr)
		}
		conn.Close()
	}
}

func showsNearNodesUp(t *testing.T, c *cluster) {
	r, err := c.credentials.request(t.Context(), http.MethodGet, c.addr(httpAPI, 0, 0), "/v1/status", nil)
	if err != nil {
		t.Fatal(err)
	}
	answer, err := (&http.Client{Transport: c.credentials.site.Transport}).Do(r)
	if err != nil {
		t.Fatal(err)
	}
	defer answer.Body.Close()
	var status struct {
		Nodes []struct {
			Name string
			Up   bool
		}
	}
	if err := json.NewDecoder(answer.Body).Decode(&status); err != nil || len(status.Nodes) != nodes {
		t.Fatalf("got %+v, %v; want all nodes", status, err)
	}
	for _, n := range status.Nodes {
		if !n.Up && n.Name != name(1) {
			t.Errorf("%s is shown as down, though only %s is slow", n.Name, name(1))
		}
	}
}

// putSkipsFarNode checks that once the distance of a node is known, a put lists it without waiting for it.
func putSkipsFarNode(t *testing.T, c *cluster) {
	var report client.WriteReport
	if !eventually(t, startTimeout, func(context.Context) bool {
		r, err := c.credentials.request(t.Context(), http.MethodPut, c.addr(httpAPI, 0, 0),
			"/v1/keys/"+rand.Text(), nil)
		if err != nil {
			t.Fatal(err)
		}
		answer, err := (&http.Client{Transport: c.credentials.site.Transport}).Do(r)
		if err != nil {
			t.Fatal(err)
		}
		defer answer.Body.Close()
		report = client.WriteReport{}
		err = json.NewDecoder(answer.Body).Decode(&report)
		return err == nil && len(report.Answers) == nodes && strings.Contains(report.Answers[1].Reason, "not awaited")
	}) {
		t.Errorf("the last put returned %+v, want the far node not awaited", report)
	}
}
