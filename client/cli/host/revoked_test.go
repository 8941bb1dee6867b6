package host_test

import (
	"crypto/tls"
	"errors"
	"testing"

	"github.com/nats-io/nats.go"

	"dht/client"
	"dht/client/cli/host"
	"dht/client/cli/internal/app"
	"dht/configs/certs"
	"dht/nodes/nodetest/needs"
	"dht/nodes/settings"
)

func TestRevoke_StopsTheNode(t *testing.T) {
	ms := newSlowMachines(t)
	ms.stop("phone")
	err := app.ChangeSettings(t.Context(), ms.admin(), func(s *settings.Store) (err error) {
		for _, name := range []string{"c", "phone"} {
			r := app.Revocation{Node: name, Keys: app.NodeKeys(ms.all["a"].config, s, name)}
			err = errors.Join(err, r.Apply(s))
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	running := ms.all["c"]
	needs.Eventually(t, func() error {
		if len(running.Failed()) == 0 {
			return errors.New("c keeps running")
		}
		return nil
	})
	if err := <-running.Failed(); !errors.Is(err, certs.ErrRevoked) || running.Ready() == nil {
		t.Errorf("c has failed with %v, and Ready = %v", err, running.Ready())
	}
	leaf := ms.all["phone"]
	leaf.Node, err = host.Open(t.Context(), host.Options{Config: leaf.config, Node: leaf.self})
	if !errors.Is(err, certs.ErrRevoked) {
		t.Errorf("opening a revoked leaf: %v, want ErrRevoked", err)
	}
}

func TestRevoke_ConnectedClientLearnsTheKey(t *testing.T) {
	ms := newSlowMachines(t)
	var reconnects *tls.Config
	o := ms.options("a", "a")
	o.NATS = append(o.NATS, func(o *nats.Options) error {
		reconnects = o.TLSConfig
		return nil
	})
	c, err := client.Connect(o)
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	err = app.ChangeSettings(t.Context(), c, func(s *settings.Store) error { return s.RevokeKey("c", s.Keys("c")[0]) })
	if err == nil {
		_, err = c.Status(t.Context())
	}
	if err != nil {
		t.Fatal(err)
	}
	for name, want := range map[string]error{"b": nil, "c": certs.ErrRevoked} {
		if _, err := sendCommand(ms.all[name].TCPAddr(), reconnects, "GET", "k"); !errors.Is(err, want) {
			t.Errorf("connecting to %s: %v, want %v", name, err, want)
		}
	}
}
