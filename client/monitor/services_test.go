package monitor_test

import (
	"errors"
	"fmt"
	"testing"

	"github.com/nats-io/nats.go"

	"dht/client"
	"dht/client/dhttest"
	"dht/client/monitor"
	"dht/events"
	"dht/nodes/nodetest/needs"
)

func TestNewServiceFilter(t *testing.T) {
	for pattern, want := range map[string]string{
		"shop.>":             "services",
		"dht.public.>":       "services",
		"dht.serve.shop.pay": "services",
		"dht.>":              "requests",
		"dht.any.take":       "requests",
		"shop":               "invalid",
		"dht.ask.>":          "invalid",
		"dht.putt":           "invalid",
	} {
		f, err := monitor.NewServiceFilter(events.NewSubjects(""), pattern)
		got := map[bool]string{true: "services", false: "requests"}[f.IsOfServices()]
		if err != nil {
			got = "invalid"
		}
		if got != want {
			t.Errorf("%s: got %s, want %s", pattern, got, want)
		}
	}
}

func TestWatch_MessagesOfAService(t *testing.T) {
	t.Parallel()
	conn, err := nats.Connect(dhttest.NewCluster(t, 1).Nodes[0].NATS)
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	f, _ := monitor.NewServiceFilter(events.NewSubjects(""), "shop.>")

	var line monitor.Line
	errSeen := errors.New("seen")
	ended := make(chan error, 1)
	go func() {
		ended <- monitor.Watch(t.Context(), conn, f, 0, func(l monitor.Line) error {
			line = l
			return errSeen
		})
	}()
	needs.Until(t, "the monitor has shown a line", func() bool {
		_ = conn.Publish("shop.placed", []byte("7"))
		return len(ended) > 0
	})

	if err := <-ended; !errors.Is(err, errSeen) || line.Subject != "shop.placed" || line.Detail != "7" {
		t.Errorf("got %+v, %v; want the message", line, err)
	}
}

func TestQueuesAndLogs_OfSeveralNodes(t *testing.T) {
	nodes := []client.NodeStatus{
		{Info: events.Info{
			Queues: []events.QueueInfo{{Prefix: "a/", Due: 1}, {Prefix: "b/", Due: 2, Overdue: 9000}},
			Logs:   []events.LogInfo{{Prefix: "l/", Last: 4}},
		}},
		{Info: events.Info{
			Queues: []events.QueueInfo{{Prefix: "a/", Due: 3}},
			Logs:   []events.LogInfo{{Prefix: "l/", Last: 5}},
		}},
	}

	got := fmt.Sprint(monitor.Queues(nodes), monitor.Logs(nodes))
	if want := "[{b/ 2 0 0 0 9000 false} {a/ 3 0 0 0 0 false}] [{l/ 5}]"; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}
