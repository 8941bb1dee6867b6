package host_test

import (
	"crypto/tls"
	"errors"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"dht/client"
	"dht/client/cli/host"
	"dht/client/cli/internal/app"
	"dht/configs/certs"
	"dht/configs/certs/renewal"
	"dht/events"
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
	ms.all["c"].awaitRevoked(t)
	ms.stop("c") // as its process would exit; otherwise the two revoked nodes could serve each other

	// The leaf starts if its peers are slow to reply, as on a busy machine. It must then store nothing, and fail.
	leaf := ms.all["phone"]
	o := host.Options{Config: leaf.config, Node: leaf.self}
	leaf.Node, err = host.Open(t.Context(), o)
	if err == nil {
		ms.wantNoWrite("phone")
		leaf.awaitRevoked(t)
		ms.stop("phone")
	} else if !errors.Is(err, certs.ErrRevoked) {
		t.Fatalf("opening a revoked leaf: %v, want ErrRevoked", err)
	}

	// It has recorded the revocation, and so refuses to start under any load.
	leaf.Node, err = host.Open(t.Context(), o)
	if !errors.Is(err, certs.ErrRevoked) {
		t.Errorf("opening a revoked leaf again: %v, want ErrRevoked", err)
	}
}

// A member never stops for the verb that retires a removed node.
func TestRevoke_MemberDoesNotRetire(t *testing.T) {
	t.Parallel()
	l := newSecured(t)
	admin, err := client.Connect(l.optionsOf("admin"))
	if err != nil {
		t.Fatal(err)
	}
	defer admin.Close()

	if _, err := admin.Manage(t.Context(), "linux", renewal.VerbRetire, nil); !errors.Is(err, events.ErrRefused) {
		t.Errorf("got %v, want it refused", err)
	}
	if len(l.Failed()) > 0 {
		t.Error("the node has failed")
	}
}

// awaitRevoked waits until the node fails because its key is revoked.
func (m *machine) awaitRevoked(t *testing.T) {
	t.Helper()
	needs.Until(t, m.self.Name+" keeps running", func() bool { return len(m.Failed()) > 0 })
	if err := <-m.Failed(); !errors.Is(err, certs.ErrRevoked) || m.Ready() == nil {
		t.Errorf("%s has failed with %v, and Ready = %v", m.self.Name, err, m.Ready())
	}
}

// wantNoWrite checks that a write through the NATS server of a node does not succeed.
func (ms machines) wantNoWrite(name string) {
	ms.t.Helper()
	o := ms.options(name, name)
	o.Timeout = time.Second // expected to expire
	c, err := client.Connect(o)
	if err != nil {
		return // the node may have stopped listening
	}
	defer c.Close()
	if _, err := c.Put(ms.t.Context(), []byte("k"), []byte("v")); err == nil {
		ms.t.Errorf("%s has accepted a write", name)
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
