package hosttest_test

import (
	"bytes"
	"encoding/json"
	"errors"
	"iter"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go"

	"dht/client"
	"dht/client/cli/host"
	"dht/client/cli/host/hosttest"
	"dht/events"
	"dht/nodes/nodetest"
	"dht/nodes/nodetest/needs"
)

// A write that needs every owner does not wait its whole timeout for one that is down.
//
// The tests of package client cannot use NATS in virtual time, because the cluster of the examples runs beside them.
func TestClient_DoesNotWaitForStoppedOwner(t *testing.T) {
	needs.VirtualTime(t, func(t *testing.T) {
		s := serverInProcess(t)
		nodes := hosttest.Cluster(t, events.Cluster{Name: "three", Epoch: 1, Copies: events.EveryMatch,
			Nodes: []events.Member{{Name: "a", Rule: `prefix "k"`}, {Name: "b", Rule: `prefix "k"`}, {Name: "c", Rule: "otherwise"}}},
			"nats://127.0.0.1:1", nats.InProcessServer(s))
		conn, err := nats.Connect("", nats.InProcessServer(s))
		must(t, err)
		defer conn.Close()
		cl, err := client.Connect(client.Options{Conn: conn, Timeout: 16 * time.Second})
		must(t, err)
		defer cl.Close()
		_, err = cl.Put(t.Context(), []byte("k"), []byte("v"))
		must(t, err)

		hosttest.Close(t, nodes["b"])
		needs.Until(t, "b counts as up", func() bool { return len(nodes["a"].Info().Down) > 0 })
		start := time.Now()
		_, err = cl.Put(t.Context(), []byte("k"), []byte("w"))
		if took := time.Since(start); !errors.Is(err, events.ErrUnknown) || took > 12*time.Second {
			t.Errorf("Put returned %v after %v, want an unknown outcome within 12s", err, took)
		}
	})
}

// On a server without nodes, a request fails within its timeout, and the error says that the cluster may be down.
func TestClient_GivesUpWithoutNodes(t *testing.T) {
	needs.VirtualTime(t, func(t *testing.T) {
		const timeout = 100 * time.Millisecond
		conn, err := nats.Connect("", nats.InProcessServer(serverInProcess(t)))
		must(t, err)
		defer conn.Close()
		cl, err := client.Connect(client.Options{Conn: conn, Timeout: timeout})
		must(t, err)
		defer cl.Close()

		start := time.Now()
		_, err = cl.Put(t.Context(), []byte("k"), []byte("v"))
		if took := time.Since(start); !errors.Is(err, events.ErrUnreachable) || took > timeout {
			t.Fatalf("Put returned %v after %v, want an unreachable cluster within %v", err, took, timeout)
		}
		if !strings.HasSuffix(err.Error(), "is the cluster up?") {
			t.Errorf("the error %q does not suggest that the cluster is down", err)
		}
	})
}

// A coordinator deduplicates requests. So an unanswered request, even a conditional one, is resent and marked as
// resent.
func TestClient_ResendsToTheCoordinator(t *testing.T) {
	needs.VirtualTime(t, func(t *testing.T) {
		inProcess := nats.InProcessServer(serverInProcess(t))
		nodes := hosttest.Cluster(t, nodetest.Three(1, 3), "nats://127.0.0.1:1", inProcess)
		conn, err := nats.Connect("", inProcess)
		must(t, err)
		defer conn.Close()
		sent, err := conn.SubscribeSync("dht.update")
		must(t, err)
		cl, err := client.Connect(client.Options{Conn: conn, Timeout: time.Second, Route: client.RouteBroadcast})
		must(t, err)
		defer cl.Close()
		_, _, err = cl.Add(t.Context(), []byte("m"), 1)
		must(t, err)

		// No write is sent to a node that counts as down, so a heartbeat follows the stop.
		heartbeat := events.Beat{Node: "mac", Run: events.NewClock(time.Now).Next(), Map: nodes["mac"].Info().Map}
		hosttest.Close(t, nodes["mac"])
		synctest.Wait()
		must(t, conn.Publish(events.NewSubjects("").Beat("mac"), heartbeat.Message()))
		synctest.Wait()
		if _, _, err := cl.Add(t.Context(), []byte("m"), 1); !errors.Is(err, events.ErrUnknown) {
			t.Fatalf("Add returned %v, want an unknown outcome", err)
		}

		for i, isResend := range []bool{false, false, true} {
			m, err := sent.NextMsg(time.Minute)
			must(t, err)
			requests, err := events.DecodeRequestsOf(events.OpUpdate, m.Data)
			must(t, err)
			if r := requests[0]; r.To != "mac" || (r.Sent != 0) != isResend {
				t.Errorf("message %d is %s; want it for mac, and marked as a resend: %t", i+1, m.Data, isResend)
			}
		}
	})
}

// A node whose peers answer in time is refused before it starts; compare [hosttest.Fixture.Refusal].
func TestOpen_RefusesConflicts(t *testing.T) {
	for name, c := range map[string]struct {
		rule      string // of the newcomer
		stopFirst bool   // the process that has its name
		want      error
	}{
		"a name in use":                 {`prefix "k"`, false, events.ErrNameTaken},
		"another map at the same epoch": {`prefix "x"`, true, events.ErrStaleMap},
	} {
		t.Run(name, func(t *testing.T) {
			needs.VirtualTime(t, func(t *testing.T) {
				const url = "nats://127.0.0.1:1"
				inProcess := nats.InProcessServer(serverInProcess(t))
				clusterMap := events.Cluster{Name: "two", Epoch: 1, Copies: 1,
					Nodes: []events.Member{{Name: "a", Rule: `prefix "k"`}, {Name: "b", Rule: "otherwise"}}}
				nodes := hosttest.Cluster(t, clusterMap, url, inProcess)
				if c.stopFirst {
					hosttest.Close(t, nodes["a"])
				}

				config := hosttest.Config(clusterMap, url, t.TempDir())
				config.Nodes[0].Rule = c.rule
				n, err := host.Open(t.Context(), host.Options{Config: config, Node: config.Nodes[0],
					NATS: []nats.Option{inProcess}})
				if err == nil {
					hosttest.Close(t, n)
				}
				if !errors.Is(err, c.want) {
					t.Errorf("Open returns %v, want %v", err, c.want)
				}
			})
		})
	}
}

// While no node stalls, requests meet the default timeout, a watch reports no loss, and a stream is never behind. In
// real time, tests wait longer and skip such reports; see [hosttest.SkipDoubts].
func TestWatch_NoDoubtInAHealthyCluster(t *testing.T) {
	for _, copies := range []events.Copies{1, 3} {
		needs.VirtualTime(t, func(t *testing.T) {
			inProcess := nats.InProcessServer(serverInProcess(t))
			hosttest.Cluster(t, nodetest.Three(1, copies), "nats://127.0.0.1:1", inProcess)
			conn, err := nats.Connect("", inProcess)
			must(t, err)
			defer conn.Close()
			cl, err := client.Connect(client.Options{Conn: conn})
			must(t, err)
			defer cl.Close()

			changes, err := cl.Watch(t.Context(), nil)
			must(t, err)
			nextChange, stop := iter.Pull2(changes)
			defer stop()
			nextEvent := follow(t, conn)
			if got := nextEvent(); got != "current" {
				t.Fatalf("the stream begins with %q, want current", got)
			}

			for _, key := range []string{"l", "m", "a"} {
				time.Sleep(10 * time.Second) // longer than a node may be silent
				_, err := cl.Put(t.Context(), []byte(key), nil)
				must(t, err)
				if change, err, _ := nextChange(); err != nil || string(change.Key) != key {
					t.Errorf("the watch yields %q, %v; want the put of %s", change.Key, err, key)
				}
				if got := nextEvent(); got != "put" {
					t.Errorf("the stream sends %q, want the put of %s", got, key)
				}
			}
		})
	}
}

// follow opens a stream of dht.any.follow. next returns the type of its next message that is no heartbeat.
func follow(t *testing.T, conn *nats.Conn) (next func() string) {
	inbox, err := conn.SubscribeSync(conn.NewInbox())
	must(t, err)
	must(t, conn.PublishRequest("dht.any.follow", inbox.Subject, nil))
	return func() string {
		head := struct{ Event string }{"heartbeat"}
		for head.Event == "heartbeat" {
			m, err := inbox.NextMsg(needs.Patience)
			must(t, err)
			head.Event = ""
			must(t, json.NewDecoder(bytes.NewReader(m.Data)).Decode(&head))
		}
		return head.Event
	}
}

func serverInProcess(t *testing.T) *server.Server {
	s, err := server.NewServer(&server.Options{DontListen: true, NoSigs: true, NoSystemAccount: true})
	must(t, err)
	s.Start()
	t.Cleanup(s.Shutdown)
	return s
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
