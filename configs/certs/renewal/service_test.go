package renewal

import (
	"context"
	"crypto/tls"
	"os"
	"path/filepath"
	"sync"
	"testing"
	"time"

	"dht/configs/certs"
)

const twoYears = 2 * 365 * 24 * time.Hour

// reboot reopens the certificates in dir with a clock that is ahead.
func reboot(t *testing.T, dir string, ahead time.Duration, nodes ...*Renewer) {
	for _, r := range nodes {
		r.Now = func() time.Time { return time.Now().Add(ahead) }
		files, err := certs.OpenWith(certs.Options{Dir: dir, Node: r.Name, Now: r.Now})
		check(t, err)
		r.Files = files
	}
}

func TestRenewer_SingleNodeWasAhead(t *testing.T) {
	a, _ := newPair(t, "a")
	for _, step := range []struct{ clock, start time.Duration }{
		{twoYears, twoYears}, {time.Until(time.Unix(0, 0)), twoYears}, {0, 0},
	} {
		reboot(t, a.Dir, step.clock, a)
		check(t, a.renew(t.Context())) // confirms the clock
		check(t, a.renew(t.Context()))
		if start := a.Files.Certificate().NotBefore; (time.Until(start) - step.start).Abs() > 2*time.Hour {
			t.Errorf("on %v the certificate starts on %v", a.Now(), start)
		}
	}
}

// A leaf cannot confirm the clock in place of a listening node. The clocks of a and the leaf b are set back while the
// listening node c is down.
func TestRenewer_LeafCannotConfirmClock(t *testing.T) {
	a, b := newPair(t, "a", "b", "c")
	reboot(t, a.Dir, twoYears, a, b)
	check(t, a.renew(t.Context()))
	check(t, b.renew(t.Context()))
	reboot(t, a.Dir, 0, a, b)
	a.Addrs = func(peer string) []string { return map[string][]string{"c": {"no port"}}[peer] }
	a.Send = func(_ context.Context, peer, _ string, body []byte) ([]byte, error) {
		if peer == "c" {
			return nil, context.DeadlineExceeded
		}
		return b.Handle(body)
	}
	check(t, a.renew(t.Context()))
	if !a.Files.Clock().IsZero() {
		t.Error("a trusts its clock without a reply from c")
	}
}

func TestRenewer_FetchesDeposit(t *testing.T) {
	a, b := newPair(t, "a", "b")
	reboot(t, a.Dir, twoYears, a, b)
	ca, err := certs.LoadAuthority(a.Dir)
	check(t, err)
	check(t, os.Remove(filepath.Join(a.Dir, "ca.key")))
	ca.Now = a.Now
	text, err := ca.Sign("b", nil, b.Files.Certificate().PublicKey)
	check(t, err)
	a.Deposited = func(string) []byte { return text }
	if err := b.renew(t.Context()); err != nil || b.Files.NeedsRenewal(nil) {
		t.Errorf("the certificate expires on %v: %v", b.Files.Ends(), err)
	}
}

func TestDeliver_OnlyToExpired(t *testing.T) {
	a, b := newPair(t, "a", "b")
	reboot(t, a.Dir, twoYears, a, b)
	l, err := tls.Listen("tcp", "127.0.0.1:0", b.Files.Server())
	check(t, err)
	var wg sync.WaitGroup
	defer wg.Wait()
	defer l.Close()
	wg.Go(func() {
		for conn, err := l.Accept(); err == nil; conn, err = l.Accept() {
			b.Serve(conn)
			conn.Close()
		}
	})
	requests := 0
	for _, want := range []bool{true, false} {
		got, err := Deliver(t.Context(), a.Files, l.Addr().String(), time.Minute, func(request []byte) ([]byte, error) {
			requests++
			return a.answer(request).Certificate, nil
		})
		if got != want || err != nil || requests != 1 || b.Files.NeedsRenewal(nil) {
			t.Errorf("Deliver = %v, %v after %d requests, want %v after one", got, err, requests, want)
		}
	}
}

func TestRenewer_SignerFromOldBackup(t *testing.T) {
	a, b := newPair(t, "a")
	a.Known = func(string) bool { return false }
	reboot(t, a.Dir, twoYears, a, b)
	if err := b.renew(t.Context()); err != nil || b.Files.NeedsRenewal(nil) {
		t.Errorf("the certificate expires on %v: %v", b.Files.Ends(), err)
	}
}
