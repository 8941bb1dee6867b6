package certs_test

import (
	"bytes"
	"encoding/json"
	"errors"
	"os"
	"testing"
	"time"

	"dht/configs/certs"
)

const day = 24 * time.Hour

func openAt(t *testing.T, dir, node, data string, now time.Time) *certs.Files {
	t.Helper()
	f, err := certs.OpenWith(certs.Options{Dir: dir, Node: node, Data: data, Now: func() time.Time { return now }})
	if err != nil {
		t.Fatal(err)
	}
	return f
}

// renew lets signer renew the certificate of node, and reports whether a new one was installed.
func renew(signer, node *certs.Files, dir string, hosts ...string) (bool, error) {
	request, err := node.RequestRenewal(hosts)
	if err != nil {
		return false, err
	}
	renewal, err := signer.VerifyRenewal(request)
	if err != nil {
		return false, err
	}
	authority, err := certs.LoadAuthority(dir)
	if err != nil {
		return false, err
	}
	text, err := authority.Renew(renewal, nil, signer.Clock())
	if text == nil {
		return false, err
	}
	return node.Install(text)
}

func TestRenew_WrongClocks(t *testing.T) {
	now, boot := time.Now(), time.Unix(0, 0)
	due := now.Add(270 * day)
	for _, test := range []struct {
		name                 string
		signer, node, issued time.Time
	}{
		{"not due", now.Add(260 * day), now.Add(260 * day), now},
		{"due", due, due, due},
		{"expired", now.Add(900 * day), now.Add(900 * day), now.Add(900 * day)},
		{"signer in 1970", boot, due, due},
		{"node in 1970", due, boot, due},
		{"both in 1970", boot, boot, now},
		{"signer ahead", now.Add(2000 * day), due, due},
		{"node ahead", now, now.Add(2000 * day), now},
	} {
		home := newCertDir(t, "a", "b")
		node := openAt(t, home, "b", "", test.node)
		if _, err := renew(openAt(t, home, "a", "", test.signer), node, home); err != nil {
			t.Errorf("%s: %v", test.name, err)
		}
		if want := test.issued.Add(395 * day); node.Ends().Sub(want).Abs() > time.Hour {
			t.Errorf("%s: expires on %v, want %v", test.name, node.Ends(), want)
		}
	}
}

func TestRenew_Hosts(t *testing.T) {
	home := newCertDir(t, "a", "b")
	node := open(t, home, "b")
	if renewed, err := renew(open(t, home, "a"), node, home, "10.0.0.9", "bank.example"); !renewed {
		t.Fatalf("a new address did not trigger a renewal: %v", err)
	}
	for host, want := range map[string]bool{"10.0.0.5": true, "10.0.0.9": true, "bank.example": false} {
		if err := node.Certificate().VerifyHostname(host); (err == nil) != want {
			t.Errorf("VerifyHostname(%s) returned the wrong result: %v", host, err)
		}
	}
}

func TestRenew_Refused(t *testing.T) {
	home := newCertDir(t, "a", "b")
	signer, node := open(t, home, "a"), open(t, home, "b")
	if _, err := renew(signer, open(t, newCertDir(t, "b"), "b"), home, "10.0.0.9"); err == nil {
		t.Error("renewed a certificate of another CA, want an error")
	}
	var own, other map[string]any
	ofNode, errNode := node.RequestRenewal(nil)
	ofSigner, errSigner := signer.RequestRenewal(nil)
	if err := errors.Join(errNode, errSigner, json.Unmarshal(ofNode, &own), json.Unmarshal(ofSigner, &other)); err != nil {
		t.Fatal(err)
	}
	own["signature"] = other["signature"]
	mixed, _ := json.Marshal(own)
	for _, request := range [][]byte{mixed, nil, []byte("{}"), bytes.Repeat([]byte("["), 100)} {
		if _, err := signer.VerifyRenewal(request); err == nil {
			t.Errorf("VerifyRenewal accepted %q, want an error", request)
		}
	}
	signer.Revoke(certs.KeyID(node.Certificate()))
	if _, err := renew(signer, node, home, "10.0.0.9"); !errors.Is(err, certs.ErrRevoked) {
		t.Errorf("renewing a revoked key: got %v, want ErrRevoked", err)
	}
}

func TestInstall_Refused(t *testing.T) {
	home := newCertDir(t, "a", "b")
	node := open(t, home, "b")
	authority, err := certs.LoadAuthority(home)
	if err != nil {
		t.Fatal(err)
	}
	authority.Now = func() time.Time { return time.Now().Add(-day) }
	older, errOlder := authority.Sign("b", nil, node.Certificate().PublicKey)
	other, errOther := os.ReadFile(home + "/a.pem")

	authority.Now = func() time.Time { return time.Now().Add(day) }
	otherName, errName := authority.Sign("a", nil, node.Certificate().PublicKey)
	otherKey, errKey := authority.Sign("b", nil, open(t, home, "a").Certificate().PublicKey)
	if err := errors.Join(errOlder, errOther, errName, errKey); err != nil {
		t.Fatal(err)
	}

	for name, text := range map[string][]byte{
		"an older one":         older,
		"another node's":       other,
		"one for another name": otherName,
		"one for another key":  otherKey,
		"no PEM":               []byte("x"),
	} {
		if _, err := node.Install(text); err == nil {
			t.Errorf("Install accepted %s, want an error", name)
		}
	}
}

// A clock that is behind does not make an expired certificate valid again.
func TestFiles_StoredTime(t *testing.T) {
	home, data := newCertDir(t, "a", "b"), t.TempDir()
	now, boot := time.Now(), time.Unix(0, 0)
	a := openAt(t, home, "a", data, now.Add(300*day))
	if renewed, err := renew(a, a, home); !renewed {
		t.Fatal(err)
	}
	old := open(t, home, "b")
	if _, err := handshake(openAt(t, home, "a", data, boot).Nodes(), old.Nodes()); err != nil {
		t.Errorf("before the old certificate expires: %v", err)
	}
	if err := openAt(t, home, "a", data, now.Add(400*day)).StoreTime(); err != nil {
		t.Fatal(err)
	}
	if openAt(t, home, "", data, boot).Client().VerifyPeerCertificate([][]byte{old.Certificate().Raw}, nil) == nil {
		t.Error("a command accepts an expired certificate")
	}
	a = openAt(t, home, "a", data, now.Add(350*day))
	if err := a.ConfirmTime(now.Add(350 * day)); err != nil || a.Clock().IsZero() {
		t.Errorf("a stored time that a peer contradicts was not corrected: %v", err)
	}
}

// A node whose clock is behind uses the time that it has stored, even if its own certificate is older.
func TestFiles_ClockBehindAdmitsNoExpiredPeer(t *testing.T) {
	home, data := newCertDir(t, "a"), t.TempDir()
	authority, err := certs.LoadAuthority(home)
	if err != nil {
		t.Fatal(err)
	}
	authority.Now = func() time.Time { return time.Now().Add(-300 * day) } // it expires in 95 days
	if _, err := authority.Issue("b", nil); err != nil {
		t.Fatal(err)
	}
	if err := openAt(t, home, "a", data, time.Now().Add(100*day)).StoreTime(); err != nil {
		t.Fatal(err)
	}

	boot := time.Unix(0, 0)
	a := openAt(t, home, "a", data, boot)
	if err := a.ConfirmTime(boot); err != nil { // a peer without a battery agrees
		t.Fatal(err)
	}
	if a.Nodes().VerifyPeerCertificate([][]byte{open(t, home, "b").Certificate().Raw}, nil) == nil {
		t.Error("an expired certificate is accepted")
	}
}
