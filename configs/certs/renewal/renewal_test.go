package renewal

import (
	"context"
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	"dht/configs/certs"
	"dht/nodes/settings"
)

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// newPair returns two connected nodes. Only a has the CA key.
func newPair(t *testing.T, members ...string) (a, b *Renewer) {
	dir := t.TempDir()
	ca, err := certs.OpenAuthority(dir, "test")
	check(t, err)
	open := func(name, keyDir string) *Renewer {
		_, err := ca.Issue(name, nil)
		check(t, err)
		files, err := certs.Open(dir, name)
		check(t, err)
		return &Renewer{Name: name, Dir: keyDir, Files: files, Logger: slog.New(slog.DiscardHandler), Now: time.Now,
			UntilPoll:      func(time.Time) time.Duration { return 30 * 24 * time.Hour },
			Check:          func() error { return nil },
			CanStore:       func() bool { return false },
			Hosts:          func() []string { return nil },
			Deposited:      func(string) []byte { return nil },
			Known:          func(string) bool { return true },
			Members:        func() []string { return members },
			Signers:        func() []string { return []string{"a"} },
			Addrs:          func(string) []string { return nil },
			CertifiedHosts: func(string) ([]string, error) { return nil, nil },
			Timeout:        func(_ string, base time.Duration) time.Duration { return base },
			Send:           func(_ context.Context, _, _ string, body []byte) ([]byte, error) { return a.Handle(body) }}
	}
	return open("a", dir), open("b", t.TempDir())
}

func TestRenewer_RenewsOnlyMembers(t *testing.T) {
	for member, want := range map[string]bool{"b": true, "c": false} {
		synctest.Test(t, func(t *testing.T) {
			_, b := newPair(t, "a", member)
			ctx, cancel := context.WithTimeout(t.Context(), 3*365*24*time.Hour)
			defer cancel()
			b.Run(ctx)
			if valid := b.Files.Ends().After(time.Now()); valid != want {
				t.Errorf("with member %s: valid after three years = %v, want %v", member, valid, want)
			}
		})
	}
}

func TestRevoker_DisconnectsAndDeniesRenewal(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a, b := newPair(t, "a", "b")
		disconnects := 0
		r := &Revoker{Files: a.Files, Settings: settings.New(time.Now), Listens: func(string) bool { return true },
			Disconnect: func() { disconnects++ }}
		go r.Run(t.Context())
		check(t, b.renew(t.Context()))
		synctest.Wait()
		keys := r.Settings.Keys("b")
		if len(keys) != 1 {
			t.Fatalf("recorded keys %v, want one", keys)
		}
		check(t, r.Settings.RevokeKey("b", keys[0]))
		synctest.Wait()
		if err := b.renew(t.Context()); err == nil || disconnects != 1 {
			t.Errorf("renew = %v after %d disconnects, want an error after one", err, disconnects)
		}
	})
}
