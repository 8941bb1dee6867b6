package renewal

import (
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
