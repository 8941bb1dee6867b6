package hosttest_test

import (
	"bufio"
	"fmt"
	"net"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"dht/client/cli/host"
	"dht/client/cli/host/hosttest"
	"dht/events"
	"dht/nodes/nodetest"
	"dht/nodes/nodetest/needs"
)

// These are the strict twins of two tests of package host, which skip if a node reports a loss. In virtual time no node
// stalls, so any such report is false.

// pipeListener is a listener whose connections work in virtual time.
type pipeListener struct {
	conns  chan net.Conn
	closed chan struct{}
	once   sync.Once
}

func (l *pipeListener) Accept() (net.Conn, error) {
	select {
	case conn := <-l.conns:
		return conn, nil
	case <-l.closed:
		return nil, net.ErrClosed
	}
}

func (l *pipeListener) Close() error {
	l.once.Do(func() { close(l.closed) })
	return nil
}

func (l *pipeListener) Addr() net.Addr { return &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1), Port: 1} }

// pipeClient is a Redis client of a pipeListener.
type pipeClient struct {
	t    *testing.T
	conn net.Conn
	in   *bufio.Reader
}

func (l *pipeListener) dial(t *testing.T) *pipeClient {
	own, theirs := net.Pipe()
	l.conns <- theirs
	t.Cleanup(func() { own.Close() })
	return &pipeClient{t, own, bufio.NewReader(own)}
}

// do sends commands in one write, and reads their replies.
func (c *pipeClient) do(commands ...string) {
	c.t.Helper()
	_, err := fmt.Fprint(c.conn, strings.Join(commands, "\r\n"), "\r\n")
	must(c.t, err)
	for range commands {
		c.read()
	}
}

// read returns the last element of the next reply or message, and the one before it.
func (c *pipeClient) read() (channel, text string) {
	c.t.Helper()
	must(c.t, c.conn.SetReadDeadline(time.Now().Add(time.Minute)))
	for left := 1; left > 0; {
		line, err := c.in.ReadString('\n')
		must(c.t, err)

		var elements int
		switch _, notArray := fmt.Sscanf(line, "*%d", &elements); {
		case line[0] == '-':
			c.t.Fatalf("got the error %s", line)
		case notArray == nil:
			left += elements - 1
		case line[0] != '$' || line[1] == '-': // otherwise the next line has the text
			channel, text = text, strings.TrimSpace(line)
			left--
		}
	}

	if channel == "__dht__:behind" && text[0] != ':' {
		c.t.Fatalf("a healthy cluster reports a loss: %s", text)
	}
	return channel, text
}

// withNotifications runs test at one and at three copies. Its subscriber receives the notifications of keys that begin
// with l, and fails the test at a report of a loss, also within 10 s after the test.
func withNotifications(t *testing.T, test func(t *testing.T, writer, subscriber *pipeClient)) {
	for _, copies := range []events.Copies{1, 3} {
		needs.VirtualTime(t, func(t *testing.T) {
			listener := &pipeListener{conns: make(chan net.Conn), closed: make(chan struct{})}
			config := hosttest.Config(nodetest.Three(1, copies), "nats://127.0.0.1:1", t.TempDir())
			config.Nodes[1].TCP = listener.Addr().String()

			inProcess := []nats.Option{nats.InProcessServer(serverInProcess(t))}
			var options []host.Options
			for _, self := range config.Nodes {
				options = append(options, host.Options{Config: config, Node: self, NATS: inProcess})
			}
			options[1].TCP = listener
			nodes := hosttest.New(t)
			nodes.Start(options...)
			nodes.AwaitFilled()

			writer, subscriber := listener.dial(t), listener.dial(t)
			subscriber.do("SUBSCRIBE __dht__:behind")
			subscriber.do("PSUBSCRIBE __keyspace@0__:l*")
			test(t, writer, subscriber)

			time.Sleep(10 * time.Second)
			writer.do("SET last 1")
			if channel, _ := subscriber.read(); channel != "__keyspace@0__:last" {
				t.Errorf("a needless notification arrives on %s", channel)
			}
		})
	}
}

func TestKeyspaceNotifications_InOrderWithoutLoss(t *testing.T) {
	withNotifications(t, func(t *testing.T, writer, subscriber *pipeClient) {
		const keys = 100
		for i := range keys {
			key := fmt.Sprint("l", i)
			writer.do("SET "+key+" 1", "DEL "+key, "SET "+key+" 2")
		}
		time.Sleep(time.Second)
		writer.do("SET l-end 1")

		last := map[string]string{}
		for last["__keyspace@0__:l-end"] == "" {
			channel, event := subscriber.read()
			last[channel] = event
		}
		for i := range keys {
			if event := last[fmt.Sprint("__keyspace@0__:l", i)]; event != "set" {
				t.Errorf("the last event of l%d is %q, want set", i, event)
			}
		}
	})
}

func TestKeyspaceNotifications_ExpiryWithoutLoss(t *testing.T) {
	withNotifications(t, func(t *testing.T, writer, subscriber *pipeClient) {
		for _, step := range []struct {
			commands string
			pause    time.Duration // before the commands
			events   string
		}{
			{"SET l1 a", 0, "set"},
			{"EXPIRE l1 100", 0, "expire"},
			{"PERSIST l1", 0, "persist"},
			{"MULTI;EXPIRE l1 100;EXEC", 0, "expire"},
			{"MULTI;PERSIST l1;GET l3;EXEC", 0, "persist"},
			{"EXPIRE l1 -1", 0, "del"},
			{"SET l1 a PX 50", 0, "set"},
			{"SET l1 b NX", 51 * time.Millisecond, "expired set"},
			{"SET l1 a PX 200", 0, "set"},
			{"GET l1", 201 * time.Millisecond, "expired"},
			{"SET l1 a PX 200", 0, "set expired"},
		} {
			time.Sleep(step.pause)
			writer.do(strings.Split(step.commands, ";")...)
			for want := range strings.FieldsSeq(step.events) {
				if _, got := subscriber.read(); got != want {
					t.Errorf("%s causes the event %s, want %s", step.commands, got, want)
				}
			}
		}
	})
}
