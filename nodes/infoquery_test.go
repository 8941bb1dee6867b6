package nodes_test

import (
	"reflect"
	"testing"

	"dht/events"
	"dht/nodes"
)

// TestNode_InfoFor: only a node with the same map gets the brief answer, which has what it needs to know about itself.
func TestNode_InfoFor(t *testing.T) {
	linux, mac := newBench(t, "linux", cluster(1, 1)), newBench(t, "mac", cluster(1, 1))
	android := newBench(t, "android", cluster(1, 1))
	for _, other := range []*bench{mac, android} {
		beat := other.Heartbeat()
		beat.Newest = beat.Run
		linux.HandleHeartbeat(beat, events.PathNATS)
	}
	ask := func(q nodes.InfoQuery, message []byte) (sent, decoded events.Info) {
		t.Helper()
		sent = linux.InfoFor(nodes.ParseInfoQuery(message))
		reply, err := events.EncodeInfo(sent)
		if err == nil {
			decoded, err = q.DecodeReply(reply)
		}
		if err != nil {
			t.Fatal(err)
		}
		return sent, decoded
	}
	q, full := mac.NewInfoQuery(), linux.Info()
	sent, got := ask(q, q.Message())
	if len(sent.Cluster.Nodes) > 0 || !reflect.DeepEqual(got.Cluster, full.Cluster) {
		t.Errorf("the map is sent as %+v, and decoded as %+v", sent.Cluster, got.Cluster)
	}
	if len(got.Remembers) != 1 || got.Remembers["mac"] != mac.Info().ID || got.Origins["mac"] != full.Origins["mac"] {
		t.Errorf("it remembers %v in %v", got.Remembers, got.Origins)
	}
	newer, old := newBench(t, "mac", cluster(2, 1)).NewInfoQuery(), q
	old.Brief = false
	for _, message := range [][]byte{newer.Message(), old.Message(), []byte("{}"), nil} {
		if sent, _ := ask(newer, message); len(sent.Cluster.Nodes) != 3 || len(sent.Remembers) != 2 {
			t.Errorf("%s is answered with %+v", message, sent)
		}
	}
}
