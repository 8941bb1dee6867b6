package coordinator_test

import (
	"slices"
	"strings"
	"testing"

	"dht/events"
	"dht/nodes/coordinator"
	"dht/nodes/nodetest"
	"dht/nodes/placement"
)

// follow lets nodes go by the map of c.
func (b *bench) follow(c events.Cluster, names ...string) {
	b.t.Helper()
	m, err := placement.New(c)
	if err != nil {
		b.t.Fatal(err)
	}
	for _, name := range names {
		if err := b.cluster.Nodes[name].AdoptMap(m, []*placement.Map{}); err != nil {
			b.t.Fatal(err)
		}
	}
}

// late is a peer that has followed a newer map. This node follows it, too, when it has been
// refused something.
type late struct {
	*peer
	follow func()
}

func (l late) Send(op events.Op, reqs []events.Request, done func([]events.Answer, error)) {
	l.peer.Send(op, reqs, func(answers []events.Answer, err error) {
		if answers[0].Status == events.StatusStaleMap {
			l.follow()
		}
		done(answers, err)
	})
}

// What was refused because the cluster has a newer map is asked again by that, once and in
// the order of the pipeline.
func TestBatch_AsksAgainByTheNewerMap(t *testing.T) {
	b := newBench(t, nodetest.NewCluster(t, nodetest.Three(1, 1)))
	linux, mac := b.cluster.Nodes["linux"], b.cluster.Nodes["mac"]
	follow := func() {
		b.follow(nodetest.Swapped(2), "linux")
		if err := linux.HandlePeerInfo(mac.Info(), events.PathTCP); err != nil {
			t.Error(err)
		}
	}
	peers := map[string]coordinator.Peer{"mac": late{b.mac, follow}, "android": b.android}
	c := coordinator.New(coordinator.Options{Context: t.Context(), Node: linux,
		Peer: func(name string) coordinator.Peer { return peers[name] }})
	batch := c.NewBatch(func() {}, func() {})
	add := events.Request{Key: []byte("m1"), Value: []byte("1"), Update: events.UpdateAdd}
	batch.Submit(events.OpPut, put("m1", "5"))
	b.want("before", dedupCache(batch), "stored mac")
	b.follow(nodetest.Swapped(2), "mac", "android")
	for _, value := range []string{"7", "8"} {
		batch.Submit(events.OpPut, put("m1", value))
		batch.Submit(events.OpUpdate, add)
		batch.Submit(events.OpPut, put("a"+value, value))
	}
	batch.Submit(events.OpGet, put("m1", ""))
	b.want("then", dedupCache(batch), strings.Repeat("stored linux, stored linux, stored android, ", 2)+"linux=9")
}

// Nobody coordinates what is asked again by a map with one copy; who was to do it may have left.
func TestBatch_AsksAgainAtOneCopy(t *testing.T) {
	b := newBench(t, nodetest.NewCluster(t, nodetest.Three(1, 2)))
	linux, android := b.cluster.Nodes["linux"], b.cluster.Nodes["android"]
	law := nodetest.Three(2, 1)
	law.Nodes = slices.Delete(law.Nodes, 1, 2) // mac
	follow := func() {
		b.follow(law, "linux")
		for _, owner := range []string{"linux", "mac"} { // until now, as far as android knows
			if err := android.HandlePeerInfo(b.cluster.Nodes[owner].Info(), events.PathTCP); err != nil {
				t.Error(err)
			}
		}
	}
	b.follow(law, "mac", "android")
	peers := map[string]coordinator.Peer{"mac": late{b.mac, follow}, "android": b.android}
	c := coordinator.New(coordinator.Options{Context: t.Context(), Node: linux,
		Peer: func(name string) coordinator.Peer { return peers[name] }})
	batch := c.NewBatch(func() {}, func() {})
	batch.Submit(events.OpPut, put("m1", "5"))
	b.want("at one copy", dedupCache(batch), "stored android")
}

// Where one owner has done it and another has refused, nobody can say that nothing was done.
func TestBatch_PartlyDone(t *testing.T) {
	law := nodetest.Three(1, events.EveryMatch)
	law.Nodes[1].Rule = `prefix "l1"`
	b := newBench(t, nodetest.NewCluster(t, law))
	law.Epoch = 2
	b.follow(law, "mac")
	batch := b.batch()
	batch.Submit(events.OpPut, put("l1", "v"))
	batch.Wait()
	_, err := batch.Outcome(0)
	if events.CodeOf(err) != events.ErrUnknown || !strings.Contains(err.Error(), "linux applied the write") {
		t.Errorf("it is answered %v", err)
	}
	batch.Reset()
}
