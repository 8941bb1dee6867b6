package bus_test

import (
	"encoding/json"
	"slices"
	"testing"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/micro"

	"dht/events"
	"dht/nodes/nodetest/needs"
)

// discover sends a discovery request like the nats command, and expects exactly one reply from each node.
func discover[T any](t *testing.T, conn *nats.Conn, subject string, nodes int) (list []T) {
	t.Helper()
	inbox := conn.NewRespInbox()
	sub, err := conn.SubscribeSync(inbox)
	if err != nil {
		t.Fatal(err)
	}
	defer sub.Unsubscribe()
	if err := conn.PublishRequest(subject, inbox, nil); err != nil {
		t.Fatal(err)
	}
	for range nodes {
		m, err := sub.NextMsg(needs.Patience)
		if err != nil {
			t.Fatalf("%s: %d of %d answers: %v", subject, len(list), nodes, err)
		}
		var answer T
		if err := json.Unmarshal(m.Data, &answer); err != nil {
			t.Fatalf("%s: %s: %v", subject, m.Data, err)
		}
		list = append(list, answer)
	}
	if m, err := sub.NextMsg(20 * time.Millisecond); err == nil {
		t.Errorf("%s: unexpected extra reply %s", subject, m.Data)
	}
	return list
}

func TestServer_IsAMicroService(t *testing.T) {
	if testing.Short() {
		t.Skip("slow")
	}
	t.Parallel()
	conn, _ := serveThree(t)
	repliesByNode(t, conn, "dht.put", `{"key":"lamp","value":"hello"}`, 3)
	repliesByNode(t, conn, "dht.get", `{"key":"lamp"}`, 3)
	repliesByNode(t, conn, "dht.put", `{"key":"","value":"v"}`, 3)
	ids := map[string]string{}
	for _, ping := range discover[micro.Ping](t, conn, "$SRV.PING.dht", 3) {
		if ping.Type != micro.PingResponseType || ping.Name != "dht" || ids[ping.ID] != "" {
			t.Errorf("ping reply %+v, want the service dht with a unique ID", ping)
		}
		ids[ping.ID] = ping.Metadata["node"]
	}
	for _, info := range discover[micro.Info](t, conn, "$SRV.INFO", 3) {
		if info.Type != micro.InfoResponseType || ids[info.ID] != info.Metadata["node"] || info.Metadata["epoch"] != "1" ||
			info.Version != "0.0.0-unreleased" {
			t.Errorf("%s: unexpected info reply %+v", ids[info.ID], info)
		}
		if info.Metadata["node"] == "mac" && info.Description != `node mac of three: prefix "m"` {
			t.Errorf("description of mac = %s, want its name, cluster and rule", info.Description)
		}
		unqueued := func(e micro.EndpointInfo) bool { return e.Subject == "dht.put" && e.QueueGroup == "" }
		if !slices.ContainsFunc(info.Endpoints, unqueued) {
			t.Errorf("endpoints = %+v, want dht.put without a queue group", info.Endpoints)
		}
	}
	for id, node := range ids {
		stats := discover[micro.Stats](t, conn, "$SRV.STATS.dht."+id, 1)[0]
		if stats.Type != micro.StatsResponseType || stats.Metadata["node"] != node || stats.Started.IsZero() {
			t.Errorf("%s: unexpected stats reply %+v", node, stats)
		}
		checkStats(t, node, stats.Endpoints)
	}
}

// checkStats checks that the statistics match the requests of TestServer_IsAMicroService.
func checkStats(t *testing.T, node string, endpoints []*micro.EndpointStats) {
	t.Helper()
	owner := node == "linux"
	for _, e := range endpoints {
		var data struct {
			Answers map[events.Status]int
			Keys    *int
		}
		if err := json.Unmarshal(e.Data, &data); err != nil {
			t.Fatal(err)
		}
		requests, errors, timed := 0, 0, false
		switch e.Name {
		case "put":
			requests, errors, timed = 2, 1, true
			if (data.Answers[events.StatusStored] == 1) != owner || data.Answers[events.StatusError] != 1 {
				t.Errorf("%s: unexpected counts of put answers %v", node, data.Answers)
			}
		case "get":
			requests, timed = 1, owner
		case "keys":
			if data.Keys == nil || (*data.Keys == 1) != owner {
				t.Errorf("%s: got %s, want one key on the owner only", node, e.Data)
			}
		}
		if e.NumRequests != requests || e.NumErrors != errors || (e.ProcessingTime > 0) != timed ||
			(e.AverageProcessingTime > 0) != timed {
			t.Errorf("%s: unexpected endpoint statistics %+v", node, e)
		}
	}
}

// A burst of requests can make a subscription a slow consumer. The connection's error handler is called, and the node
// still answers discovery requests.
func TestServer_IsFoundAfterAnAsyncError(t *testing.T) {
	t.Parallel()
	b, m := brokerAndMap(t)
	asyncErrs := make(chan error, 1)
	conn := connect(t, b)
	conn.SetErrorHandler(func(_ *nats.Conn, _ *nats.Subscription, err error) {
		select {
		case asyncErrs <- err:
		default:
		}
	})
	server := serveOn(t, conn, m, "linux")
	slow, err := conn.SubscribeSync("slow")
	if err != nil {
		t.Fatal(err)
	}
	if err := slow.SetPendingLimits(1, -1); err != nil {
		t.Fatal(err)
	}
	for range 10 {
		if err := conn.Publish("slow", nil); err != nil {
			t.Fatal(err)
		}
	}
	if err := <-asyncErrs; err == nil {
		t.Fatal("the error handler got nil, want a slow consumer error")
	}
	other := connect(t, b)
	discover[micro.Ping](t, other, "$SRV.PING.dht", 1)
	discover[micro.Stats](t, other, "$SRV.STATS.dht", 1)
	server.Close()
	if _, err := other.Request("$SRV.PING.dht", nil, needs.Patience); err != nats.ErrNoResponders {
		t.Errorf("ping after Close: got %v, want ErrNoResponders", err)
	}
}
