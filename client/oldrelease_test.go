package client_test

import (
	"bytes"
	"errors"
	"fmt"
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
	text = bytes.Replace(text, []byte(`"lock_expiries":true,`), nil, 1)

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
	return err != nil && strings.Contains(err.Error(), node+" runs 0.12.0 or older")
}

func TestOldRelease_MemberStopsTheOthers(t *testing.T) {
	if testing.Short() {
		t.Skip("slow")
	}
	t.Parallel()
	c := newClusterOn(t, example(1, 3), standalone(t).URL())
	cl := c.client()
	c.put(cl, "k", "v")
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
	broadcaster := c.client(func(o *client.Options) { o.Route = client.RouteBroadcast })
	if _, err := broadcaster.Get(t.Context(), []byte("k")); !namesOldNode(err, "android") {
		t.Errorf("get: got %v, want an error that names android", err)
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
