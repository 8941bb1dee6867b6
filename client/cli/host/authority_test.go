package host_test

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"dht/client"
	"dht/client/cli/internal/app"
	"dht/configs/certs"
	"dht/configs/remembered"
	"dht/events"
	"dht/nodes/access"
	"dht/nodes/heal"
	"dht/nodes/nodetest/needs"
	"dht/nodes/settings"
)

// newSlowMachines is like newMachines, for a parallel test that takes seconds.
func newSlowMachines(t *testing.T) machines {
	t.Helper()
	if testing.Short() {
		t.Skip("restarts nodes")
	}
	t.Parallel()
	return newMachines(t)
}

// admin connects to node a until the test ends.
func (ms machines) admin() *client.Client {
	ms.t.Helper()
	c, err := client.Connect(ms.options("a", "a"))
	if err != nil {
		ms.t.Fatal(err)
	}
	ms.t.Cleanup(func() { c.Close() })
	return c
}

// awaitFresh waits until a node has a certificate that was signed today, by its clock.
func (ms machines) awaitFresh(name string) {
	ms.t.Helper()
	m := ms.all[name]
	needs.Eventually(ms.t, func() error {
		if end := m.Info().CertificateEnds; (end.Sub(m.now()) - 395*day).Abs() > day {
			return fmt.Errorf("on %v the certificate of %s expires on %v", m.now(), name, end)
		}
		return nil
	})
}

func TestCertificates_OutliveTheFirstCA(t *testing.T) {
	ms := newSlowMachines(t)
	ms.stop("a", "b", "c", "phone")
	ms.advance(11 * 365 * day)
	ms.start("a", "b", "c", "phone")
	ms.waitReady("a", "b", "c", "phone")
	ms.use("phone")
	for name, m := range ms.all {
		if files, err := certs.Open(m.config.TLSFolder(), ""); err != nil || files.Ends().Before(m.now()) {
			t.Errorf("%s has not saved the renewed CA: %v", name, err)
		}
	}
}

func TestCertificates_SignerWasAhead(t *testing.T) {
	ms := newSlowMachines(t)
	ms.stop("a", "b", "c", "phone")
	ms.all["a"].offset.Store(int64(730 * day))
	ms.start("a")
	ms.awaitFresh("a")
	ms.stop("a")
	ms.all["a"].offset.Store(0)
	ms.start("a", "b", "c", "phone")
	ms.awaitFresh("a")
	ms.waitReady("a", "b", "c", "phone")
	ms.use("a")
}

func TestCertificates_HealedNodeRenews(t *testing.T) {
	ms := newSlowMachines(t)
	ms.stop("c")
	ms.waitReady("a", "b", "phone") // the majority needs the phone, whose hub may have been c
	admin, next := ms.admin(), ms.all["a"].Info().Cluster
	next.Nodes = slices.Delete(slices.Clone(next.Nodes), 2, 3)
	next.Epoch, next.Lost = 2, map[string]uint64{"c": 2}
	err := app.ChangeSettings(t.Context(), admin, func(s *settings.Store) error {
		return heal.SaveRemoval(s, events.Removal{Node: "c", Rule: "otherwise", Epoch: 2})
	})
	if err == nil {
		err = admin.Apply(t.Context(), next)
	}
	if err != nil {
		t.Fatal(err)
	}
	needs.Eventually(t, func() error {
		if info := ms.all["a"].Info(); info.Map.Epoch != 2 || !info.ChangeOver() {
			return fmt.Errorf("a uses map %v and %d earlier ones", info.Map, len(info.Earlier))
		}
		return nil
	})
	ms.advance(300 * day)
	ms.advance(200 * day)
	ms.start("c")
	ms.awaitFresh("c")
}

func TestBackup_HasUsersAndRevocations(t *testing.T) {
	ms := newSlowMachines(t)
	if err := app.ChangeSettings(t.Context(), ms.admin(), func(s *settings.Store) error {
		_, hash, err := access.NewPassword()
		if err != nil {
			return err
		}
		s.SetUser(access.Account{Name: "alice", Role: access.Reader, Hash: hash})
		return s.RevokeKey("old", "1234")
	}); err != nil {
		t.Fatal(err)
	}
	ms.stop("a", "b", "c", "phone")
	ms.all["a"].self.Data = t.TempDir() // only the directory of dht init is left
	ms.start("a")
	ms.stop("a")
	saved, err := remembered.Load(ms.all["a"].self.Data)
	if err != nil {
		t.Fatal(err)
	}
	s, err := settings.Restore(saved.Saved, time.Now)
	isAlice := func(a access.Account) bool { return a.Name == "alice" }
	if err != nil || !slices.ContainsFunc(s.Users(), isAlice) || !slices.Contains(s.RevokedKeys(), "1234") {
		t.Errorf("restored %d users and the revocations %v: %v", len(s.Users()), s.RevokedKeys(), err)
	}
}
