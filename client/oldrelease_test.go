package client_test

import (
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"dht/client"
	"dht/events"
	"dht/nodes/nodetest/needs"
)

// poseAsOld answers requests for info as a new process of info's node would, if its release were too old. The result
// publishes a heartbeat of that process.
func (c *cluster) poseAsOld(info events.Info) (sendHeartbeat func()) {
	c.t.Helper()
	info.ID = events.NewClock(time.Now).Next()
	text, err := events.EncodeInfo(info)
	if err != nil {
		c.t.Fatal(err)
	}
	text = regexp.MustCompile(`,"protocol":\d+,"lock_expiries":true`).ReplaceAll(text, nil)

	conn := c.connect()
	for _, subject := range []string{"dht.info", "dht.node." + info.Node + ".info"} {
		if _, err := conn.Subscribe(subject, func(m *nats.Msg) { _ = m.Respond(text) }); err != nil {
			c.t.Fatal(err)
		}
	}
	if err := conn.Flush(); err != nil {
		c.t.Fatal(err)
	}

	heartbeat := events.Beat{Node: info.Node, Run: info.ID, Map: info.Map}
	return func() { _ = conn.Publish("dht.beat."+info.Node, heartbeat.Message()) }
}

func namesOldNode(err error, node string) bool {
	return err != nil && strings.Contains(err.Error(), node+" runs a release that is too old")
}

func TestOldRelease_MemberStopsTheOthers(t *testing.T) {
	if testing.Short() {
		t.Skip("slow")
	}
	t.Parallel()
	c := newClusterOn(t, example(1, 3), standalone(t).URL())
	cl := c.client()
	key := c.keyOf("linux", 1)
	c.put(cl, key, "v")
	info := c.up["android"].Info()
	c.close("android")
	sendHeartbeat := c.poseAsOld(info)

	// The running nodes refuse requests.
	needs.Eventually(t, func() error {
		sendHeartbeat()
		for _, name := range []string{"linux", "mac"} {
			if unready := c.up[name].Info().Unready; !namesOldNode(errors.New(unready), "android") {
				return fmt.Errorf("%s reports %q", name, unready)
			}
		}
		return nil
	})

	// It counts as down in spite of its heartbeats.
	sendHeartbeat()
	if down := c.up["linux"].Info().Down; !slices.Contains(down, "android") {
		t.Errorf("linux reports %v as down, want android among them", down)
	}

	// Clients get the cause on both routes.
	if _, err := c.client().Put(t.Context(), []byte(key), nil); !namesOldNode(err, "android") {
		t.Errorf("put: got %v, want an error that names android", err)
	}
	broadcaster := c.client(func(o *client.Options) { o.Route = client.RouteBroadcast })
	if _, err := broadcaster.Get(t.Context(), []byte(key)); !namesOldNode(err, "android") {
		t.Errorf("get: got %v, want an error that names android", err)
	}

	// The status has it as running.
	status, err := cl.Status(t.Context())
	if err != nil || !status[2].Up || status[2].Info.UnreadySubcode != events.SubcodeOldRelease {
		t.Fatalf("status: got %+v, %v; want android up and too old", status, err)
	}
	if info := status[2].Info; !info.Filling || !info.Unavailable || info.Health != events.HealthNotServing || info.Unready == "" {
		t.Errorf("status: got %+v, want android not serving", info)
	}

	// No node starts.
	c.close("mac")
	if err := c.refusal("mac", "mac"); !errors.Is(err, events.ErrOldRelease) || !namesOldNode(err, "android") {
		t.Errorf("start: got %v, want an error that names android", err)
	}
}

// A drained node that still runs has no vote and no keys.
func TestOldRelease_OutsiderStopsNobody(t *testing.T) {
	if testing.Short() {
		t.Skip("slow")
	}
	t.Parallel()
	c := newClusterOn(t, example(1, 3), standalone(t).URL())
	info := c.up["android"].Info()
	info.Node = "drained"
	c.poseAsOld(info)

	c.close("mac")
	c.start("mac")

	cl := c.client()
	c.awaitReady(cl)
	c.put(cl, "k", "v")
}

func TestOldRelease_CannotJoin(t *testing.T) {
	if testing.Short() {
		t.Skip("slow")
	}
	t.Parallel()
	c := newClusterOn(t, example(1, 3), standalone(t).URL())
	info := c.up["android"].Info()
	info.Node = "pi"
	c.poseAsOld(info)

	next := example(2, 3)
	next.Nodes = append(next.Nodes, events.Member{Name: "pi", Rule: "otherwise"})
	if err := c.client().Apply(t.Context(), next); !namesOldNode(err, "pi") {
		t.Errorf("got %v, want an error that names pi", err)
	}
	if epoch := c.up["linux"].Info().Map.Epoch; epoch != 1 {
		t.Errorf("the map has epoch %d, want 1", epoch)
	}
}

func TestOldRelease_ClientRefusesTheCluster(t *testing.T) {
	b := standalone(t)
	c := &cluster{t: t, outside: b.URL()}
	m := mapOf(t, example(1, 1))
	c.poseAsOld(events.Info{Node: "linux", Map: m.ID(), Cluster: m.Cluster(), Started: time.Now()})

	_, err := c.client().Get(t.Context(), []byte("k"))
	if !errors.Is(err, events.ErrOldRelease) || !namesOldNode(err, "linux") {
		t.Errorf("got %v, want an error that names linux", err)
	}
}
