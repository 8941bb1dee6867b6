//go:build unix

package chaos_test

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"strings"
	"syscall"
	"testing"
	"time"

	"dht/nodes/nodetest/needs"
	"dht/nodes/tcp/resp"
)

// clocked is a cluster of three machines, each with its own wall clock. Commands run on the first one.
type clocked struct {
	*cluster
	keys   [3]string // each has a different first owner
	values int       // written so far
}

// Whatever the machines' clocks are set to, writes succeed at once through every path, and expired values stay expired.
func TestWrongClocks(t *testing.T) {
	needs.Time(t)
	t.Parallel()
	program := buildClock(t)
	const century = 73 * 365 * 24 * time.Hour
	for _, copies := range []int{1, 3} {
		t.Run(fmt.Sprint("copies = ", copies), func(t *testing.T) {
			c := newClocked(t, program, copies)
			c.writeAll("all clocks are right")
			c.writeExpiring()

			c.setAll(-2 * time.Hour)
			c.writeAll("all clocks were set back by two hours")
			c.restart(0, 1, 2)
			c.writeAll("all nodes have started with clocks two hours behind")
			c.wantExpired()
			c.setAll(0)
			c.writeAll("all clocks were set right")

			c.set(0, -30*time.Second)
			c.restart(0)
			c.writeAll("a has started 30 s behind")
			c.awaitStatus("The clock of a is 30s behind the other nodes'")
			for _, ahead := range []time.Duration{0, 3 * time.Second, century, 0, time.Hour, 0} {
				c.set(0, ahead)
				c.writeAll(fmt.Sprintf("the clock of a was set %v ahead", ahead))
			}
		})
	}
}

func newClocked(t *testing.T, program string, copies int) *clocked {
	t.Helper()
	c := &clocked{cluster: &cluster{t: t, program: program, dir: t.TempDir(), first: needs.Ports(t, ports)}}
	c.writeFiles(1, copies, defaultRules[:len(c.keys)])
	c.links.open(t, c.first)
	needs.PrintLogFiles(t)
	t.Cleanup(c.killAll)
	c.setAll(0)
	c.run(0, 1, 2)
	m, err := c.client(0, 1, 2).Map(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	for i, found := 0, 0; found < len(c.keys); i++ {
		key := fmt.Sprint("key-", i)
		if owner := &c.keys[m.Owners([]byte(key), nil)[0]]; *owner == "" {
			*owner = key
			found++
		}
	}
	c.awaitAnswers()
	return c
}

func (c *clocked) set(i int, ahead time.Duration) { setClock(c.t, c.clock(i), ahead) }

func (c *clocked) setAll(ahead time.Duration) {
	for i := range c.keys {
		c.set(i, ahead)
	}
}

// run starts nodes and waits until they are ready.
func (c *clocked) run(which ...int) {
	c.t.Helper()
	for _, i := range which {
		c.env = []string{clockFile + "=" + c.clock(i)}
		c.start(i)
	}
	for _, i := range which {
		c.awaitReady(i)
	}
}

// awaitAnswers waits until every node can serve every key.
func (c *clocked) awaitAnswers() {
	c.t.Helper()
	for i := range c.keys {
		for _, key := range c.keys {
			if !eventually(c.t, startTimeout, func(context.Context) bool { return c.send(i, "GET", key).Kind != '-' }) {
				c.t.Fatalf("%s does not serve %s", name(i), key)
			}
		}
	}
}

// restart kills nodes, and starts them again.
func (c *clocked) restart(which ...int) {
	c.t.Helper()
	for _, i := range which {
		c.stop(i, syscall.SIGKILL)
	}
	c.run(which...)
	c.awaitAnswers()
}

// send sends a Redis command to node i. A network error is returned as an error reply.
func (c *clocked) send(i int, args ...string) resp.Reply {
	conn, err := c.credentials.dial(c.addr(tcp, i, i))
	if err != nil {
		return resp.Reply{Kind: '-', Text: []byte(err.Error())}
	}
	defer conn.Close()
	var words [][]byte
	for _, arg := range args {
		words = append(words, []byte(arg))
	}
	reply, err := resp.Once(conn, words...)
	if err != nil {
		return resp.Reply{Kind: '-', Text: []byte(err.Error())}
	}
	return reply
}

// putHTTP puts a value over HTTP.
func (c *clocked) putHTTP(i int, key, value string) error {
	r, err := c.credentials.request(c.t.Context(), http.MethodPut, c.addr(httpAPI, i, i), "/v1/keys/"+key,
		strings.NewReader(value))
	if err != nil {
		return err
	}
	answer, err := http.DefaultClient.Do(r)
	if err != nil {
		return err
	}
	defer answer.Body.Close()
	if answer.StatusCode != http.StatusOK {
		return fmt.Errorf("%s", answer.Status)
	}
	return nil
}

// command runs dht on the first machine.
func (c *clocked) command(in string, args ...string) (out string, err error) {
	cmd := exec.CommandContext(c.t.Context(), c.program, append([]string{"-c", c.files[0]}, args...)...)
	cmd.Env = append(os.Environ(), clockFile+"="+c.clock(0))
	cmd.Stdin = strings.NewReader(in)
	output, err := cmd.CombinedOutput()
	if err != nil {
		err = fmt.Errorf("%w: %s", err, bytes.TrimSpace(output))
	}
	return string(output), err
}

// writeAll writes the keys through every path, and checks that each value can be read through another node.
func (c *clocked) writeAll(when string) {
	c.t.Helper()
	for i := range c.keys {
		for _, key := range c.keys {
			c.checkWrite(when, "SET at "+name(i), []string{key}, func(value string) error {
				if r := c.send(i, "SET", key, value); r.Kind == '-' {
					return fmt.Errorf("%s", r.Text)
				}
				return nil
			})
			c.checkWrite(when, "a script at "+name(i), []string{key}, func(value string) error {
				const script = "return redis.call('set', KEYS[1], ARGV[1], 'EXAT', redis.call('time')[1] + 600)"
				if r := c.send(i, "EVAL", script, "1", key, value); r.Kind == '-' {
					return fmt.Errorf("%s", r.Text)
				}
				return nil
			})
			c.checkWrite(when, "HTTP at "+name(i), []string{key}, func(value string) error { return c.putHTTP(i, key, value) })
		}
	}
	c.checkWrite(when, "load", c.keys[:], func(value string) error {
		all := map[string]string{}
		for _, key := range c.keys {
			all[key] = value
		}
		text, err := json.Marshal(all)
		if err == nil {
			_, err = c.command(string(text), "load", "-")
		}
		return err
	})
	c.checkWrite(when, "load with a time to live", c.keys[:1], func(value string) error {
		_, err := c.command(fmt.Sprintf(`{"db":0,"type":"string","key":%q,"value":%q,"ttl":600}`, c.keys[0], value),
			"load", "-")
		return err
	})
	c.checkWrite(when, "load with an expiry time", c.keys[:1], func(value string) error {
		end := time.Now().Add(10 * time.Minute).UnixMilli()
		_, err := c.command(fmt.Sprintf(`{"key":%q,"value":%q,"expires":%d}`, c.keys[0], value, end), "load", "-")
		return err
	})
	c.checkWrite(when, "put", c.keys[:1], func(value string) error {
		_, err := c.command("", "put", c.keys[0], value)
		return err
	})
}

func (c *clocked) checkWrite(when, path string, keys []string, write func(value string) error) {
	c.t.Helper()
	c.values++
	value := fmt.Sprint("value-", c.values)
	if err := write(value); err != nil {
		c.t.Errorf("%s: %s: %v", when, path, err)
		return
	}
	for i, key := range keys {
		if r := c.send((i+1)%len(c.keys), "GET", key); string(r.Text) != value {
			c.t.Errorf("%s: %s: %s is %q, want %s", when, path, key, r.Text, value)
		}
	}
}

// expiringKeys are written with a short TTL.
var expiringKeys = []string{"ends-set", "ends-put", "ends-load"}

// writeExpiring writes expiringKeys, and waits until they have expired.
func (c *clocked) writeExpiring() {
	c.t.Helper()
	const ttl = 2 * time.Second
	if r := c.send(0, "SET", expiringKeys[0], "x", "PX", fmt.Sprint(ttl.Milliseconds())); r.Kind == '-' {
		c.t.Errorf("SET PX: %s", r.Text)
	}
	if _, err := c.command("", "put", "--ttl", ttl.String(), expiringKeys[1], "x"); err != nil {
		c.t.Error(err)
	}
	entry := fmt.Sprintf(`{"key":%q,"value":"x","expires":%d}`, expiringKeys[2], time.Now().Add(ttl).UnixMilli())
	if _, err := c.command(entry, "load", "-"); err != nil {
		c.t.Error(err)
	}
	for _, key := range expiringKeys {
		if !eventually(c.t, startTimeout, func(context.Context) bool { return c.send(1, "GET", key).Kind == '_' }) {
			c.t.Errorf("%s does not expire", key)
		}
	}
}

func (c *clocked) wantExpired() {
	c.t.Helper()
	for i := range c.keys {
		for _, key := range expiringKeys {
			if r := c.send(i, "GET", key); r.Kind != '_' {
				c.t.Errorf("%s had expired, but is %c%q on %s", key, r.Kind, r.Text, name(i))
			}
		}
	}
}

// awaitStatus waits until the output of dht status contains want.
func (c *clocked) awaitStatus(want string) {
	c.t.Helper()
	output := ""
	if !eventually(c.t, startTimeout, func(context.Context) bool {
		output, _ = c.command("", "status")
		return strings.Contains(output, want)
	}) {
		c.t.Errorf("dht status lacks %q:\n%s", want, output)
	}
}
