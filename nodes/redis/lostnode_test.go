package redis_test

import (
	"errors"
	"net"
	"runtime"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"dht/events"
	"dht/nodes/coordinator"
	"dht/nodes/nodetest"
	"dht/nodes/redis/redistest"
)

// lossyCluster has three copies. Its nodes call each other directly, except that android reaches linux over TCP, and so
// can delegate transactions to it.
type lossyCluster struct {
	*nodetest.Cluster
	addrs     map[string]string
	proposers map[string]*coordinator.Proposer
	loses     func() bool // whether mac lets an update time out
}

func newLossyCluster(t *testing.T, loses func() bool) *lossyCluster {
	c := &lossyCluster{
		Cluster:   nodetest.NewCluster(t, nodetest.Three(1, 3)),
		addrs:     map[string]string{},
		proposers: map[string]*coordinator.Proposer{},
		loses:     loses,
	}
	for name := range c.Nodes {
		c.proposers[name] = c.Rounds(name, func(to string) coordinator.Peer { return lossyPeer{c, to} })
	}
	for _, name := range []string{"linux", "android"} {
		c.addrs[name] = serveAt(t, "127.0.0.1:0", c.Nodes[name], redistest.Options{
			Peers:    map[string]string{"linux": c.addrs["linux"]},
			Proposer: c.proposers[name],
			Timeout:  c.Patience,
		}).Addr().String()
	}
	return c
}

type lossyPeer struct {
	*lossyCluster
	name string
}

func (p lossyPeer) Send(op events.Op, reqs []events.Request, done func([]events.Answer, error)) {
	if p.name == "mac" && op == events.OpUpdate && p.loses() {
		p.Advance(p.Patience + time.Second)
		done(nil, &coordinator.NoAnswer{Sent: true, Cause: errors.New("no answer in time")})
		return
	}
	p.proposers[p.name].Do(op, slices.Clone(reqs), func(answers []events.Answer) { done(answers, nil) })
}

const incrBoth = `EVAL "return redis.call('incr', KEYS[1]) + redis.call('incr', KEYS[2])" 2 l m`

func TestTransaction_OneMoreTryAfterLostNode(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		name    string
		losses  int32
		command string
		want    string
	}{
		{"one lock is lost", 1, incrBoth, ":2\r\n"},
		{"two locks are lost", 2, incrBoth, "-TRYAGAIN "},
		{"the commit is lost", 1, "HINCRBY m field 1", "-UNKNOWN "},
	} {
		for _, through := range []string{"linux", "android"} {
			var updates atomic.Int32
			c := newLossyCluster(t, func() bool { return updates.Add(1) <= tt.losses })
			if got := connect(t, c.addrs[through]).do(tt.command); !strings.HasPrefix(got, tt.want) {
				t.Errorf("%s, through %s: got %q, want %q", tt.name, through, got, tt.want)
			}
		}
	}
}

func TestTransaction_NoMoreTryAfterDisconnect(t *testing.T) {
	if runtime.GOOS != "linux" {
		t.Skip("needs a loopback interface that delivers at once")
	}
	t.Parallel()
	closed := make(chan struct{})
	var updates atomic.Int32
	c := newLossyCluster(t, func() bool {
		<-closed
		return updates.Add(1) == 1
	})

	v := connect(t, c.addrs["linux"])
	v.send(incrBoth + "\r\n")
	if err := v.Conn.(*net.TCPConn).CloseWrite(); err != nil {
		t.Error(err)
	}
	close(closed)

	if got := v.reply(); !strings.HasPrefix(got, "-TRYAGAIN ") {
		t.Errorf("got %q, want TRYAGAIN", got)
	}
}
