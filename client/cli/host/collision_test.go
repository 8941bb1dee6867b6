package host_test

import (
	"bufio"
	"bytes"
	"io"
	"net"
	"strings"
	"sync"
	"testing"

	"dht/client/cli/host"
	"dht/client/cli/host/hosttest"
	"dht/events"
	"dht/nodes/nodetest/needs"
)

// collidingProxies returns a proxy address for each of two route addresses. For the given number of rounds, the
// proxies let each server register the route that it dialed before the other one's, so that both routes are closed.
// Afterwards only the first proxy works.
func collidingProxies(t *testing.T, routes [2]string, rounds int) (proxies [2]string) {
	var running sync.WaitGroup
	t.Cleanup(running.Wait)
	registered := make(chan struct{})
	for i, route := range routes {
		l, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { l.Close() })
		proxies[i] = l.Addr().String()
		running.Go(func() {
			defer l.Close()
			for round := 0; round < rounds || i == 0; round++ {
				in, err := l.Accept()
				if err != nil {
					return
				}
				forwardRoute(t, in, route, func(r io.Reader) io.Reader {
					if round >= rounds {
						return r
					}
					r = awaitSubscription(r)
					select {
					case registered <- struct{}{}:
					case <-registered:
					case <-t.Context().Done():
					}
					return r
				})
			}
		})
	}
	return proxies
}

// forwardRoute connects in to addr until either side closes. What in sends passes through hold.
func forwardRoute(t *testing.T, in net.Conn, addr string, hold func(io.Reader) io.Reader) {
	defer in.Close()
	out, err := net.Dial("tcp", addr)
	for err != nil { // the server is starting
		if t.Context().Err() != nil {
			return
		}
		out, err = net.Dial("tcp", addr)
	}
	var back sync.WaitGroup
	back.Go(func() { _, _ = io.Copy(in, out); in.Close() })
	_, _ = io.Copy(out, hold(in))
	out.Close()
	back.Wait()
}

// awaitSubscription blocks until a server sends a subscription, which shows that it has registered the route. It
// returns a reader of all of r.
func awaitSubscription(r io.Reader) io.Reader {
	var held bytes.Buffer
	for lines := bufio.NewScanner(io.TeeReader(r, &held)); lines.Scan(); {
		if strings.HasPrefix(lines.Text(), "RS+") {
			break
		}
	}
	return io.MultiReader(&held, r)
}

// Two nodes whose servers keep dialing each other at the same time do not report ready without each other.
func TestReady_WaitsForCollidingRoutes(t *testing.T) {
	needs.Time(t)
	t.Parallel()
	dir, routes := t.TempDir(), [2]string{needs.Addr(t), needs.Addr(t)}
	proxies := collidingProxies(t, routes, 7) // longer than Open waits for a first route
	var opts []host.Options
	for i := range routes {
		config := hosttest.Config(events.Cluster{Name: "two", Epoch: 1, Copies: 1, Nodes: []events.Member{
			{Name: "a", Rule: "md5 % 2 == 0"}, {Name: "b", Rule: "otherwise"}}}, "", dir)
		config.Nodes[i].Route, config.Nodes[1-i].Route = routes[i], proxies[1-i]
		opts = append(opts, host.Options{Config: config, Node: config.Nodes[i]})
	}
	f := hosttest.New(t)
	f.Start(opts...)
	for _, n := range f.Nodes {
		needs.Eventually(t, n.Ready)
	}
	for name, n := range f.Nodes {
		if down := n.Info().Down; len(down) > 0 {
			t.Errorf("%s is ready, but counts %v as down", name, down)
		}
	}
}
