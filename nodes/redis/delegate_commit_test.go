package redis_test

import (
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"
	"testing"
	"time"

	"dht/events"
	"dht/events/cutoff"
	"dht/nodes/coordinator"
	"dht/nodes/delegate"
	"dht/nodes/nodetest"
	"dht/nodes/nodetest/needs"
	"dht/nodes/paxos"
	"dht/nodes/redis/redistest"
	"dht/nodes/replica"
	"dht/nodes/txn"
)

// The commits of NATS clients are delegated through the port that this package serves.

// committer is a node's bus, as far as commits are concerned.
type committer struct {
	*delegate.Delegator
	t *testing.T
}

// newCommitter returns a committer that takes the key l for contended. proposer may be nil.
func newCommitter(t *testing.T, node *replica.Node, proposer *paxos.Proposer, s *redistest.Server) committer {
	c := coordinator.New(coordinator.Options{Context: s.Pool.Context(), Node: node, Proposer: proposer, Peer: s.Peer})
	c.Proposer.Contended.Add([]byte("l"))
	return committer{&delegate.Delegator{Coordinator: c, Transactions: txn.NewManager(c), Pool: s.Pool}, t}
}

// commit returns the outcome of a message, whose lines are separated by |.
func (c committer) commit(message string) (outcome string) {
	commit := delegate.Commit{Author: committersAuthor, Message: []byte(strings.ReplaceAll(message, "|", "\n"))}
	entries, err := events.DecodeRequestsOf(events.OpCommit, commit.Message)
	if err != nil {
		c.t.Error(err)
		return ""
	}

	c.Commit(commit, entries, func(a events.Answer, err error) {
		if err = errors.Join(err, a.Err()); err != nil {
			outcome = string(events.CodeOf(err))
		} else {
			outcome = strings.TrimSpace(fmt.Sprintf("%s %s", a.Status, a.Key))
		}
	})
	return outcome
}

const (
	addToL           = `{"key":"l","update":"add","value":"1"}`
	committersAuthor = "shop:order-7"
)

func TestDelegateCommit_RunsWhereItsContendedKeyIs(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		name, message, want string
		delegated           bool
	}{
		{"no contended key", `{"key":"l1","update":"set","value":"v"}`, "stored", false},
		{"one that is not the smallest", `{"key":"a","update":"set","value":"v"}|` + addToL, "stored", true},
		{"a failed condition", addToL + `|{"key":"m","update":"check","if":"present"}`, "unchanged m", true},
		{"an error", addToL + `|{"key":"l0","update":"add","value":"1"}`, "not-number", true},
	} {
		t.Run(tt.name, func(t *testing.T) {
			c := newFreezingCluster(t)
			android := newCommitter(t, c.Nodes["android"], c.proposers["android"], c.servers["android"])
			c.mu.Lock()
			c.skipped = "nobody" // records what android sends
			c.mu.Unlock()

			if got := android.commit(tt.message); got != tt.want {
				t.Errorf("got %q, want %q", got, tt.want)
			}

			c.mu.Lock()
			ranHere := strings.Contains(strings.Join(c.touched, ""), "l") // linux coordinates such keys
			if ranHere == tt.delegated {
				t.Errorf("android has sent requests for %q; want delegated = %t", c.touched, tt.delegated)
			}
			c.mu.Unlock()

			// The values are written when the keys are released, which may be after the reply.
			needs.Until(t, "a write has the commit's author", func() bool {
				c.mu.Lock()
				defer c.mu.Unlock()
				return tt.want != "stored" || slices.ContainsFunc(c.authors, func(labelled events.Author) bool {
					author, _ := labelled.CutTransaction()
					return author == committersAuthor
				})
			})
		})
	}
}

// A commit that loses a race on this node goes to the key's coordinator, instead of racing again.
func TestDelegateCommit_AfterConflict(t *testing.T) {
	t.Parallel()
	c := newFreezingCluster(t)
	android := newCommitter(t, c.Nodes["android"], c.proposers["android"], c.servers["android"])
	c.mu.Lock()
	c.skipped = "android" // its copy stays outdated
	c.mu.Unlock()
	connect(t, c.servers["linux"].Addr().String()).want("SET l1 5", "+OK\r\n")
	c.proposers["linux"].Contended.Add([]byte("m1"))

	const message = `{"key":"l1","update":"add","value":"1"}|{"key":"m1","update":"check","if":"absent"}`
	if got := android.commit(message); got != "stored" {
		t.Errorf("got %q, want stored", got)
	}
	if !c.proposers["android"].Contended.Has([]byte("m1")) {
		t.Error("android has not learned of a contended key from the coordinator's reply")
	}
	connect(t, c.servers["linux"].Addr().String()).want("GET l1", "$1\r\n6\r\n")
}

// A coordinator that does not answer may write until the cutoff, so the client must not learn of the timeout before.
func TestDelegateCommit_TimeoutOutlastsCutoff(t *testing.T) {
	t.Parallel()
	c := nodetest.NewCluster(t, nodetest.Three(1, 1))
	info, err := events.EncodeInfo(c.Nodes["linux"].Info())
	if err != nil {
		t.Fatal(err)
	}
	silent := fakePeer(t, info, func(_ net.Conn, done <-chan struct{}) { <-done })
	s := serveAt(t, "127.0.0.1:0", c.Nodes["mac"],
		redistest.Options{Peers: map[string]string{"linux": silent}, Timeout: time.Second})

	var waited time.Duration
	mac := &delegate.Delegator{Pool: s.Pool, Coordinator: coordinator.New(coordinator.Options{
		Context: s.Pool.Context(),
		Node:    c.Nodes["mac"],
		Peer:    s.Peer,
		Timeout: time.Minute,
		Await:   func(_ <-chan struct{}, atMost time.Duration) { waited += atMost },
	})}
	mac.Transactions = txn.NewManager(mac.Coordinator)
	_, err = mac.Send("linux", delegate.Transaction{
		Encode: func(delegate.Terms) ([]byte, error) { return []byte("{}"), nil },
	})
	if waited < time.Second || waited > time.Minute {
		t.Errorf("got %v after waiting %v for the cutoff, want most of a minute", err, waited)
	}
}

func TestMaySucceedElsewhere(t *testing.T) {
	for err, want := range map[error]bool{
		events.ErrLate:         true,
		events.ErrOwnerOffline: true,
		events.ErrBusy:         false,
		errors.Join(events.ErrUnknown, events.ErrOwnerOffline): false,
	} {
		if got := delegate.MaySucceedElsewhere(err); got != want {
			t.Errorf("%v: got %t", err, got)
		}
	}
}

// A commit whose cutoff has passed is handed back, so that the client's node can still execute it.
func TestServeCommit_HandsBack(t *testing.T) {
	t.Parallel()
	c := newFreezingCluster(t)
	linux := newCommitter(t, c.Nodes["linux"], c.proposers["linux"], c.servers["linux"])

	passed := c.Nodes["linux"].Cutoffs.Now().Add(-time.Millisecond)
	reply, err := linux.ServeCommit(delegate.Commit{Cutoff: passed, Message: []byte(addToL)})
	if !errors.Is(err, events.ErrLate) {
		t.Errorf("got %s, %v; want ErrLate", reply, err)
	}
}

// The client has its reply while the coordinator is frozen. When that returns, it does not apply the commit again.
func TestDelegateCommit_Recall(t *testing.T) {
	t.Parallel()
	c := newFreezingCluster(t)
	android := newCommitter(t, c.Nodes["android"], c.proposers["android"], c.servers["android"])
	c.mu.Lock()
	c.frozen = true
	c.mu.Unlock()

	outcome := make(chan string)
	go func() { outcome <- android.commit(addToL + `|{"key":"m","update":"add","value":"1"}`) }()
	for <-c.proposed != "l" {
	}
	c.silence()
	if got := <-outcome; got != "stored" {
		t.Fatalf("got %q, want stored", got)
	}

	c.thaw()
	_ = c.servers["linux"].Close() // waits for the transaction
	c.connect().want("MGET l m", "*2\r\n$1\r\n1\r\n$1\r\n1\r\n")
}

// The connection breaks before the coordinator has the commit, and other clients go on changing the contended key. The
// commit's own key shows that it has had no effect, so it runs on this node.
func TestDelegateCommit_RecallAfterBrokenConnection(t *testing.T) {
	t.Parallel()
	const order = `{"key":"order","update":"set","value":"new"}`
	for name, tt := range map[string]struct{ message, wasApplied, want, total string }{
		"it has a key of its own":   {addToL + "|" + order, "", "stored", "11"},
		"that key has been written": {addToL + "|" + order, "SET order new", string(events.ErrUnknown), "10"},
		"it need not write its key": {addToL + `|{"key":"order","update":"delete"}`, "", string(events.ErrUnknown), "10"},
	} {
		t.Run(name, func(t *testing.T) {
			c := newFreezingCluster(t)
			relay, err := net.Listen("tcp", "127.0.0.1:0")
			if err != nil {
				t.Fatal(err)
			}
			defer relay.Close()
			o := redistest.Options{Peers: map[string]string{"linux": relay.Addr().String()}, Proposer: c.proposers["mac"]}
			mac := newCommitter(t, c.Nodes["mac"], c.proposers["mac"], serveAt(t, "127.0.0.1:0", c.Nodes["mac"], o))

			outcome := make(chan string)
			go func() { outcome <- mac.commit(tt.message) }()
			linux := c.servers["linux"].Addr().String()
			other := connect(t, linux)
			withholdDelegation(t, relay, connect(t, linux), func() {
				other.want("INCRBY l 10", ":10\r\n")
				if tt.wasApplied != "" {
					other.want(tt.wasApplied, "+OK\r\n")
				}
			})

			if got := <-outcome; got != tt.want {
				t.Errorf("got %q, want %q", got, tt.want)
			}
			other.want("GET l", "$2\r\n"+tt.total+"\r\n")
		})
	}
}

// A commit that may have been executed is not repeated. When its message arrives after all, it is too late.
func TestDelegateCommit_AfterCutoff(t *testing.T) {
	t.Parallel()
	c := nodetest.NewCluster(t, nodetest.Three(1, 1))
	c.Nodes["linux"].Cutoffs = cutoff.NewSimulated(c.Now, func() time.Duration { return 0 }, 0)
	linux := serveAt(t, "127.0.0.1:0", c.Nodes["linux"], redistest.Options{}).Addr().String()
	relay, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer relay.Close()
	mac := newCommitter(t, c.Nodes["mac"], nil, serveAt(t, "127.0.0.1:0", c.Nodes["mac"],
		redistest.Options{Peers: map[string]string{"linux": relay.Addr().String()}}))

	outcome := make(chan string)
	go func() { outcome <- mac.commit(addToL) }()
	toLinux := connect(t, linux)
	message, closed := withholdDelegation(t, relay, toLinux, func() {})
	if got := <-outcome; got != string(events.ErrUnknown) {
		t.Fatalf("got %q, want an unknown outcome", got)
	}

	c.Advance(time.Minute)
	toLinux.send(string(message))
	if err := toLinux.Conn.(*net.TCPConn).CloseWrite(); err != nil {
		t.Fatal(err)
	}
	<-closed
	connect(t, linux).want("EXISTS l", ":0\r\n")
}
