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

// clocked are three machines with wall clocks of their own. Commands run on the first one.
type clocked struct {
	*cluster
	keys   [3]string // each owned, or first coordinated, by another node
	values int       // written so far
}

// TestWrongClocks sets the clocks of machines: whatever they show, everybody can write at once, and what has ended
// stays so.
func TestWrongClocks(t *testing.T) {
	needs.Time(t)
	t.Parallel()
	program := buildClock(t)
	const century = 73 * 365 * 24 * time.Hour
	for _, copies := range []int{1, 3} {
		t.Run(fmt.Sprint("copies = ", copies), func(t *testing.T) {
			c := newClocked(t, program, copies)
			c.writeAll("all clocks are right")
			c.writeEnding()

			c.setAll(-2 * time.Hour)
			c.writeAll("all clocks were set back by two hours")
			c.restart(0, 1, 2)
			c.writeAll("all nodes have started with clocks two hours behind")
			c.wantEnded()
			c.setAll(0)
			c.writeAll("all clocks were set right")

			c.set(0, -30*time.Second)
			c.restart(0)
			c.writeAll("a has started 30 s behind")
			c.wantNamed("The clock of a is 30s behind the other nodes'")
			for _, ahead := range []time.Duration{0, 3 * time.Second, century, 0, time.Hour, 0} {
				c.set(0, ahead)
				c.writeAll(fmt.Sprintf("the clock of a was set %v ahead", ahead))
			}
		})
	}
}

func newClocked(t *testing.T, program string, copies int) *clocked {
	t.Helper()
	c := &clocked{cluster: &cluster{t: t, program: program, folder: t.TempDir(), first: needs.Ports(t, ports)}}
	c.writeFiles(1, copies, alike[:len(c.keys)])
	c.links.open(t, c.first)
	needs.PrintLogFiles(t)
	t.Cleanup(c.endAll)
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

// run starts nodes, and returns when they serve.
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

// awaitAnswers waits until nodes that have started reach each other.
func (c *clocked) awaitAnswers() {
	c.t.Helper()
	for i := range c.keys {
		for _, key := range c.keys {
			if !eventually(c.t, startsWithin, func(context.Context) bool { return c.ask(i, "GET", key).Kind != '-' }) {
				c.t.Fatalf("%s does not answer for %s", name(i), key)
			}
		}
	}
}

// restart kills nodes, and starts them again.
func (c *clocked) restart(which ...int) {
	c.t.Helper()
	for _, i := range which {
		c.end(i, syscall.SIGKILL)
	}
	c.run(which...)
	c.awaitAnswers()
}

// ask does a Redis command at a node; where that cannot be reached the reply is an error as well.
func (c *clocked) ask(i int, args ...string) resp.Reply {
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

// putPage puts a value over HTTP.
func (c *clocked) putPage(i int, key, value string) error {
	r, err := c.credentials.request(c.t.Context(), http.MethodPut, c.addr(page, i, i), "/v1/keys/"+key,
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

// command runs one on the first machine.
func (c *clocked) command(in string, args ...string) (out string, err error) {
	cmd := exec.CommandContext(c.t.Context(), c.program, append([]string{"-c", c.files[0]}, args...)...)
	cmd.Env = append(os.Environ(), clockFile+"="+c.clock(0))
	cmd.Stdin = strings.NewReader(in)
	said, err := cmd.CombinedOutput()
	if err != nil {
		err = fmt.Errorf("%w: %s", err, bytes.TrimSpace(said))
	}
	return string(said), err
}

// writeAll writes the same keys in every way, and wants each value to be read elsewhere.
func (c *clocked) writeAll(when string) {
	c.t.Helper()
	for i := range c.keys {
		for _, key := range c.keys {
			c.wrote(when, "SET at "+name(i), []string{key}, func(value string) error {
				if r := c.ask(i, "SET", key, value); r.Kind == '-' {
					return fmt.Errorf("%s", r.Text)
				}
				return nil
			})
			c.wrote(when, "a script at "+name(i), []string{key}, func(value string) error {
				const script = "return redis.call('set', KEYS[1], ARGV[1], 'EXAT', redis.call('time')[1] + 600)"
				if r := c.ask(i, "EVAL", script, "1", key, value); r.Kind == '-' {
					return fmt.Errorf("%s", r.Text)
				}
				return nil
			})
			c.wrote(when, "HTTP at "+name(i), []string{key}, func(value string) error { return c.putPage(i, key, value) })
		}
	}
	c.wrote(when, "load", c.keys[:], func(value string) error {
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
	c.wrote(when, "load with a time to live", c.keys[:1], func(value string) error {
		_, err := c.command(fmt.Sprintf(`{"db":0,"type":"string","key":%q,"value":%q,"ttl":600}`, c.keys[0], value),
			"load", "-")
		return err
	})
	c.wrote(when, "load with an end", c.keys[:1], func(value string) error {
		end := time.Now().Add(10 * time.Minute).UnixMilli()
		_, err := c.command(fmt.Sprintf(`{"key":%q,"value":%q,"expires":%d}`, c.keys[0], value, end), "load", "-")
		return err
	})
	c.wrote(when, "put", c.keys[:1], func(value string) error {
		_, err := c.command("", "put", c.keys[0], value)
		return err
	})
}

func (c *clocked) wrote(when, path string, keys []string, write func(value string) error) {
	c.t.Helper()
	c.values++
	value := fmt.Sprint("value-", c.values)
	if err := write(value); err != nil {
		c.t.Errorf("%s: %s: %v", when, path, err)
		return
	}
	for i, key := range keys {
		if r := c.ask((i+1)%len(c.keys), "GET", key); string(r.Text) != value {
			c.t.Errorf("%s: %s: %s is %q, want %s", when, path, key, r.Text, value)
		}
	}
}

// ending are keys whose values end soon.
var ending = []string{"ends-set", "ends-put", "ends-load"}

// writeEnding writes them, and waits until they have ended.
func (c *clocked) writeEnding() {
	c.t.Helper()
	const lives = 2 * time.Second
	if r := c.ask(0, "SET", ending[0], "x", "PX", fmt.Sprint(lives.Milliseconds())); r.Kind == '-' {
		c.t.Errorf("SET PX: %s", r.Text)
	}
	if _, err := c.command("", "put", "--ttl", lives.String(), ending[1], "x"); err != nil {
		c.t.Error(err)
	}
	entry := fmt.Sprintf(`{"key":%q,"value":"x","expires":%d}`, ending[2], time.Now().Add(lives).UnixMilli())
	if _, err := c.command(entry, "load", "-"); err != nil {
		c.t.Error(err)
	}
	for _, key := range ending {
		if !eventually(c.t, startsWithin, func(context.Context) bool { return c.ask(1, "GET", key).Kind == '_' }) {
			c.t.Errorf("%s does not end", key)
		}
	}
}

func (c *clocked) wantEnded() {
	c.t.Helper()
	for i := range c.keys {
		for _, key := range ending {
			if r := c.ask(i, "GET", key); r.Kind != '_' {
				c.t.Errorf("%s had ended, and is %c%q at %s", key, r.Kind, r.Text, name(i))
			}
		}
	}
}

// wantNamed waits until dht status says something.
func (c *clocked) wantNamed(what string) {
	c.t.Helper()
	said := ""
	if !eventually(c.t, startsWithin, func(context.Context) bool {
		said, _ = c.command("", "status")
		return strings.Contains(said, what)
	}) {
		c.t.Errorf("dht status does not say %q, but\n%s", what, said)
	}
}
