package redis_test

import (
	"bytes"
	"encoding/json"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"dht/events"
	"dht/events/util/chans"
	"dht/nodes/nodetest"
	"dht/nodes/paxos"
	"dht/nodes/peers"
	"dht/nodes/redis/redistest"
)

// freezingCluster has three copies. android delegates transactions to linux over TCP. All other messages are direct
// calls, and those from and to linux can be held back.
type freezingCluster struct {
	*nodetest.Cluster
	t         *testing.T
	proposers map[string]*paxos.Proposer
	servers   map[string]*redistest.Server
	proposed  chan string // the keys of the messages that linux has sent while frozen

	mu      sync.Mutex // guards what follows
	frozen  bool       // the messages from linux are held
	silent  bool       // so are those to it
	skipped string     // the messages to this node are held too
	held    []func()
	touched []string        // the keys of the messages that android has sent meanwhile
	authors []events.Author // of all requests

	onAccepted func(answer func()) // if set, it delivers the answers to the accepts of android
}

func newFreezingCluster(t *testing.T) *freezingCluster {
	c := &freezingCluster{
		Cluster:   nodetest.NewCluster(t, nodetest.Three(1, 3)),
		t:         t,
		proposers: map[string]*paxos.Proposer{},
		servers:   map[string]*redistest.Server{},
		proposed:  make(chan string, 1024),
	}
	for name := range c.Nodes {
		c.proposers[name] = c.Proposer(name, func(to string) peers.Peer { return freezingPeer{c, name, to} })
	}

	addrs := map[string]string{}
	for _, name := range []string{"linux", "android"} {
		o := redistest.Options{Peers: addrs, Proposer: c.proposers[name]}
		c.servers[name] = serveAt(t, "127.0.0.1:0", c.Nodes[name], o)
		addrs = map[string]string{"linux": c.servers["linux"].Addr().String()}
	}
	keepUp(t, c.Cluster, "mac")
	t.Cleanup(c.thaw)

	c.connect("l0").want("HSET l0 f 1", ":1\r\n") // opens the connection to linux
	return c
}

type freezingPeer struct {
	*freezingCluster
	from, to string
}

func (p freezingPeer) Send(op events.Op, reqs []events.Request, done func([]events.Answer, error)) {
	reqs, err := events.DecodeRequests(events.AppendRequests(nil, reqs...)) // the caller reuses its buffers
	if err != nil {
		p.t.Error(err)
	}
	deliver := func() { p.proposers[p.to].Do(op, reqs, func(answers []events.Answer) { p.answer(op, answers, done) }) }

	p.mu.Lock()
	isHeld := p.to == p.skipped || p.frozen && (p.from == "linux" || p.silent && p.to == "linux")
	if isHeld {
		p.held = append(p.held, deliver)
	}
	for _, r := range reqs {
		p.authors = append(p.authors, r.Author)
		if p.frozen && p.from == "linux" {
			p.proposed <- string(r.Key)
		}
		if (p.frozen || p.skipped != "") && p.from == "android" {
			p.touched = append(p.touched, string(r.Key))
		}
	}
	p.mu.Unlock()

	if !isHeld {
		deliver()
	}
}

func (p freezingPeer) answer(op events.Op, answers []events.Answer, done func([]events.Answer, error)) {
	p.mu.Lock()
	onAccepted := p.onAccepted
	p.mu.Unlock()

	if onAccepted != nil && p.from == "android" && op == events.OpAccept {
		onAccepted(func() { done(answers, nil) })
		return
	}
	done(answers, nil)
}

// connect returns a client of android, which delegates transactions on the given keys.
func (c *freezingCluster) connect(keys ...string) *rawClient {
	for _, key := range keys {
		c.proposers["android"].Contended.Add([]byte(key))
	}
	return connect(c.t, c.servers["android"].Addr().String())
}

// freezeDuring sends a command, and returns when linux is stuck in the middle of it, at the given key.
func (c *freezingCluster) freezeDuring(v *rawClient, key, command string) {
	c.mu.Lock()
	c.frozen = true
	c.mu.Unlock()

	v.send(command + "\r\n")
	for <-c.proposed != key {
	}
}

// silence stops linux from answering pings, and lets the other nodes notice that.
func (c *freezingCluster) silence() {
	c.mu.Lock()
	c.silent = true
	c.mu.Unlock()

	c.Advance(100 * time.Millisecond)
	for _, name := range []string{"android", "mac"} {
		c.proposers[name].Router.Node("linux").LowerHealth(peers.Slow + 1)
	}
}

func (c *freezingCluster) thaw() {
	c.mu.Lock()
	held := c.held
	c.held = nil
	c.frozen, c.skipped = false, ""
	c.mu.Unlock()

	for _, deliver := range held {
		deliver()
	}
}

// The client has its reply while the coordinator is frozen. When that returns, it does not undo the next command.
func TestDelegate_Recall(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct{ command, reply, next, read, want string }{
		{"HSET l f 1", ":1\r\n", "HSET l f 2", "HGET l f", "$1\r\n2\r\n"},
		{"HINCRBY l f 1", ":1\r\n", "HINCRBY l f 1", "HGET l f", "$1\r\n2\r\n"},
		{"MULTI,MSET l 1 m 1,EXEC", "*1\r\n+OK\r\n", "MSET l 2 m 2", "MGET l m", "*2\r\n$1\r\n2\r\n$1\r\n2\r\n"},
	} {
		t.Run(tt.command, func(t *testing.T) {
			t.Parallel()
			c := newFreezingCluster(t)
			v := c.connect("l")
			commands := strings.Split(tt.command, ",")
			last := len(commands) - 1
			for _, command := range commands[:last] {
				v.do(command)
			}

			c.freezeDuring(v, "l", commands[last])
			c.silence()
			if got := v.reply(); got != tt.reply {
				t.Fatalf("got %q, want %q", got, tt.reply)
			}
			v.do(tt.next)

			c.thaw()
			_ = c.servers["linux"].Close() // waits for the transaction
			v.want(tt.read, tt.want)
		})
	}
}

// The coordinator returns while the key is being fenced, and reports that its write was overtaken. The fence takes
// longer, but proves that the write has had no effect.
func TestRecall_FenceOvertakesTheWrite(t *testing.T) {
	t.Parallel()
	const latency = 200 * time.Millisecond
	for command, read := range map[string]string{"INCR l": "GET l", "HINCRBY l f 1": "HGET l f"} {
		t.Run(command, func(t *testing.T) {
			t.Parallel()
			c := newFreezingCluster(t)
			v := c.connect("l")
			fenced := make(chan struct{}, 1)
			c.mu.Lock()
			c.onAccepted = func(answer func()) {
				chans.Signal(fenced)
				time.AfterFunc(latency, answer)
			}
			c.mu.Unlock()

			c.freezeDuring(v, "l", command)
			c.silence()
			<-fenced
			c.thaw()

			if got := v.reply(); got != ":1\r\n" {
				t.Fatalf("got %q, want 1", got)
			}
			v.want(read, "$1\r\n1\r\n")
		})
	}
}

// A script waits for its coordinator, although a command that was sent after it is recalled.
func TestDelegate_ScriptIsNotRecalled(t *testing.T) {
	t.Parallel()
	c := newFreezingCluster(t)
	script, later := c.connect("l1"), c.connect("l2")
	c.freezeDuring(script, "l1", `EVAL "return redis.call('incr', KEYS[1])" 1 l1`)
	c.freezeDuring(later, "l2", "HSET l2 f 1")
	c.silence()
	if got := later.reply(); got != ":1\r\n" {
		t.Fatalf("HSET: got %q", got)
	}

	c.mu.Lock()
	if slices.Contains(c.touched, "l1") {
		t.Error("android has fenced the key of the script")
	}
	c.mu.Unlock()

	c.thaw()
	if got := script.reply(); got != ":1\r\n" {
		t.Errorf("the script: got %q", got)
	}
	script.want("GET l1", "$1\r\n1\r\n")
}

// A command whose values are too long to be locked is refused. A recall could refuse only some of its steps.
func TestDelegate_RecallableTransactionIsNotSplit(t *testing.T) {
	t.Parallel()
	c := newFreezingCluster(t)
	v := c.connect()
	if _, err := redistest.Pipeline(v.Conn, []string{"SET", "l", strings.Repeat("x", events.MaxValue)}); err != nil {
		t.Fatal(err)
	}

	message, err := json.Marshal(map[string]any{
		"commands": [][][]byte{bytes.Fields([]byte("RENAMENX l m"))},
		"until":    events.LastAt(c.Now().Add(time.Minute)),
	})
	if err != nil {
		t.Fatal(err)
	}
	if reply, err := c.servers["android"].Execute("linux", message, nil); !bytes.Contains(reply, []byte("\n-TOOLARGE ")) {
		t.Errorf("Execute() = %q, %v; want TOOLARGE", reply, err)
	}
	c.connect("l").wantPipeline("EXISTS l => :1", "EXISTS m => :0")
}

// A coordinator refuses a transaction whose key has a ballot above the recall's cutoff, as a busy key has after a slow
// trip. The client's node must not execute the transaction instead, because it would race with the coordinator.
func TestDelegate_LateTransactionIsDelegatedAgain(t *testing.T) {
	t.Parallel()
	c := newFreezingCluster(t)
	v := c.connect("l")

	// Only linux and mac see this write, so the clock of android stays behind its ballot.
	ahead := events.LastAt(c.Now().Add(10 * time.Second))
	c.mu.Lock()
	c.skipped = "android"
	c.mu.Unlock()
	fence := paxos.Fence([]byte("l"), ahead)
	fence.To = "linux"
	fenced := make(chan events.Answer, 1)
	c.proposers["linux"].Do(events.OpUpdate, []events.Request{fence}, func(a []events.Answer) { fenced <- a[0] })
	if a := <-fenced; a.Error != "" {
		t.Fatal(a.Error)
	}

	v.want("HINCRBY l f 1", ":1\r\n")
	if c.proposers["android"].Router.Node("linux").WritesPromptly() {
		t.Error("linux has not refused the transaction")
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if slices.Contains(c.touched, "l") {
		t.Error("android has executed the transaction")
	}
}
