package replica_test

import (
	"reflect"
	"testing"

	"dht/events"
	"dht/nodes/replica"
)

// Only a node with the same map gets the brief reply, which includes what the replying node remembers about it.
func TestNode_InfoFor(t *testing.T) {
	linux, mac := newFixture(t, "linux", cluster(1, 1)), newFixture(t, "mac", cluster(1, 1))
	android := newFixture(t, "android", cluster(1, 1))
	for _, other := range []*fixture{mac, android} {
		heartbeat := other.Heartbeat()
		heartbeat.Newest = heartbeat.Run
		linux.HandleHeartbeat(heartbeat, events.PathNATS)
	}
	query := func(q replica.InfoQuery, message []byte) (sent, decoded events.Info) {
		t.Helper()
		sent = linux.InfoFor(replica.ParseInfoQuery(message))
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
	sent, got := query(q, q.Message())
	if len(sent.Cluster.Nodes) > 0 || !reflect.DeepEqual(got.Cluster, full.Cluster) {
		t.Errorf("the map was sent as %+v and decoded as %+v; want it omitted, then filled in",
			sent.Cluster, got.Cluster)
	}
	if len(got.Remembers) != 1 || got.Remembers["mac"] != mac.Info().ID || got.Origins["mac"] != full.Origins["mac"] {
		t.Errorf("Remembers = %v, Origins = %v; want only those of mac", got.Remembers, got.Origins)
	}
	newer, old := newFixture(t, "mac", cluster(2, 1)).NewInfoQuery(), q
	old.Brief = false
	for _, message := range [][]byte{newer.Message(), old.Message(), []byte("{}"), nil} {
		if sent, _ := query(newer, message); len(sent.Cluster.Nodes) != 3 || len(sent.Remembers) != 2 {
			t.Errorf("query %s: got %+v, want the full info", message, sent)
		}
	}
}

// A restarted node learns what its earlier process held, even after its own new writes have been reported. Otherwise
// those would hide that its store is an older copy.
func TestNode_InfoReportsEarlierProcess(t *testing.T) {
	linux, mac := newFixture(t, "linux", cluster(1, 1)), newFixture(t, "mac", cluster(1, 1))
	held := linux.put("l1", "x", events.Version{}).Version
	mac.receiveInfo(linux)
	linux.restart("linux", cluster(1, 1))
	linux.put("l1", "y", events.Version{})
	mac.HandleHeartbeat(linux.Heartbeat(), events.PathNATS)
	if got := mac.InfoFor(linux.NewInfoQuery()).HeldBefore; got != held {
		t.Errorf("HeldBefore = %s, want %s", got, held)
	}
}
