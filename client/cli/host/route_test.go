package host_test

import (
	"context"
	"errors"
	"strings"
	"sync"
	"testing"
	"time"

	"dht/client/dhttest"
	"dht/client/monitor"
	"dht/events"
	"dht/nodes/nodetest/needs"
)

// An answer event names the route of the client's request, whichever node has received it.
func TestAnswerEvent_NamesTheRoute(t *testing.T) {
	atOneCopyAndThree(t, func(t *testing.T, cluster *dhttest.Cluster) {
		p := plainClientOf(t, cluster.Nodes[0])
		watchLines(t, plainClientOf(t, cluster.Nodes[0]), "dht.get") // its lease makes the nodes publish
		answers, err := p.conn.SubscribeSync("dht.event.*.answer")
		if err != nil {
			t.Fatal(err)
		}

		first := cluster.Nodes[0].Name
		for _, step := range []struct {
			subject, fields string
			want            events.Route
		}{
			{"dht.any.put", `"key":"2a","x-route":"broadcast"`, "any"},
			{"dht.put", `"key":"2b","x-route":"any"`, "broadcast"},
			{"dht.node." + first + ".put", `"key":"2c","x-outcome":true`, events.RouteTo(first)},
		} {
			// Events of earlier steps may still arrive.
			for seen := false; !seen; {
				if _, err := p.conn.Request(step.subject, []byte("{"+step.fields+"}\nv"), needs.Patience); err != nil {
					t.Fatal(err)
				}
				m, err := answers.NextMsg(needs.Patience)
				if err != nil {
					t.Fatal(err)
				}
				e, err := events.DecodeEvent(m.Data)
				if err != nil {
					t.Fatal(err)
				}
				seen = strings.Contains(step.fields, `"`+string(e.Key)+`"`)
				if seen && e.Route != step.want {
					t.Fatalf("%s is reported as %s, want the route %s", step.subject, m.Data, step.want)
				}
			}
		}
	})
}

// With users, a pattern selects requests by their shared subjects, also those of a limited user.
func TestAccess_MonitorBySubject(t *testing.T) {
	t.Parallel()
	l := newSecured(t)
	as := func(user string) plainClient {
		return newPlainClient(t, l.optionsOf(user))
	}
	alice := as("alice")

	ctx, stop := context.WithTimeout(t.Context(), time.Minute)
	var writing sync.WaitGroup
	defer writing.Wait()
	defer stop()
	writing.Go(func() {
		for again := time.NewTicker(20 * time.Millisecond); ctx.Err() == nil; <-again.C {
			for _, route := range []string{"put", "any.put", "node.linux.put"} {
				_ = alice.conn.Publish("dht.user.alice."+route, []byte(`{"key":"alice/dht.`+route+`","value":"v"}`))
			}
		}
	})

	seen := errors.New("seen")
	for pattern, want := range map[string]string{
		"dht.put":        "dht.put",
		"dht.any.*":      "dht.any.put",
		"dht.node.*.put": "dht.node.linux.put",
	} {
		filter, err := monitor.NewFilter(events.NewSubjects(""), pattern)
		if err != nil {
			t.Fatal(err)
		}
		err = monitor.Watch(ctx, as("monitor").conn, filter, 0, func(line monitor.Line) error {
			if line.Op == "" {
				return nil
			}
			if line.Subject != want || string(line.Key) != "alice/"+want {
				t.Errorf("%s shows %s on %q", pattern, line.Key, line.Subject)
			}
			return seen
		})
		if !errors.Is(err, seen) {
			t.Errorf("%s shows no put: %v", pattern, err)
		}
	}
}
