package renewal

import (
	"errors"
	"testing"
	"time"

	"dht/configs/certs"
	"dht/nodes/settings"
)

// A node that was cut off learns of several revocations at once.
func TestRevoker_DeniesEveryKey(t *testing.T) {
	a, b := newPair(t, "a", "b")
	r := &Revoker{Files: a.Files, Settings: settings.New(time.Now)}
	for _, node := range []*Renewer{a, b} {
		request, err := node.Files.RequestRenewal(nil)
		check(t, err)
		_, err = a.Files.VerifyRenewal(request) // the key may have a connection from now on
		check(t, err)
		check(t, r.Settings.RevokeKey(node.Name, certs.KeyID(node.Files.Certificate())))
	}

	r.Load()
	for _, node := range []*Renewer{a, b} {
		if !a.Files.Revoked(node.Files.Certificate()) {
			t.Errorf("the key of %s is still admitted", node.Name)
		}
	}
}

// A key that has never connected must not hide one that has.
func TestRevoker_ReportsAnyConnectedKey(t *testing.T) {
	a, b := newPair(t, "a", "b")
	check(t, b.renew(t.Context()))
	r := &Revoker{Files: a.Files, Settings: settings.New(time.Now)}
	for _, id := range []string{"0 is first", certs.KeyID(b.Files.Certificate()), "z is last"} {
		check(t, r.Settings.RevokeKey("b", id))
	}

	if !r.Load() {
		t.Error("the connections of b stay open")
	}
	if err := b.renew(t.Context()); !errors.Is(err, certs.ErrRevoked) {
		t.Errorf("b renews its certificate: got %v, want ErrRevoked", err)
	}
}
