package certs_test

import (
	"crypto/tls"
	"errors"
	"io"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"dht/configs/certs"
	"dht/nodes/access"
)

// newCertDir returns a directory with a CA and a certificate for each node.
func newCertDir(t *testing.T, nodes ...string) string {
	t.Helper()
	dir := t.TempDir()
	a, err := certs.OpenAuthority(dir, "test")
	for _, node := range nodes {
		if err == nil {
			_, err = a.Issue(node, []string{"10.0.0.5"})
		}
	}
	if err != nil {
		t.Fatal(err)
	}
	return dir
}

func open(t *testing.T, dir, node string) *certs.Files {
	t.Helper()
	f, err := certs.Open(dir, node)
	if err != nil {
		t.Fatal(err)
	}
	return f
}

// handshake connects a TLS client to a server, and returns the node name that the server sees in the client's
// certificate.
func handshake(server, client *tls.Config) (seen string, err error) {
	here, there := net.Pipe()
	defer here.Close()
	defer there.Close()
	failed := make(chan error, 1)
	go func() {
		c := tls.Client(there, client)
		_, err := c.Read(make([]byte, 1)) // the client learns that its certificate was refused only after the handshake
		failed <- err
		there.Close()
	}()
	s := tls.Server(here, server)
	err = s.Handshake()
	if err == nil {
		_, err = s.Write([]byte("x"))
	}
	if err != nil {
		here.Close()
	}
	if clientErr := <-failed; clientErr != nil && !errors.Is(clientErr, io.EOF) {
		err = errors.Join(err, clientErr)
	}
	if node := access.ByCertificate(s.ConnectionState()); node != nil {
		seen = node.Name
	}
	return seen, err
}

func TestFiles_AcceptOnlyTheirOwnCA(t *testing.T) {
	home, elsewhere := newCertDir(t, "linux", "mac"), newCertDir(t, "mac")
	linux, mac, reader, alien := open(t, home, "linux"), open(t, home, "mac"), open(t, home, ""), open(t, elsewhere, "mac")
	for _, test := range []struct {
		name           string
		server, client *tls.Config
		seen           string
		refused        bool
	}{
		{"a node on a node port", linux.Nodes(), mac.Nodes(), "mac", false},
		{"a node on a client port", linux.Server(), mac.Client(), "mac", false},
		{"a client", linux.Server(), reader.Client(), "", false},
		{"a browser", linux.Site(), &tls.Config{RootCAs: reader.Client().RootCAs, ServerName: "10.0.0.5"}, "", false},
		{"a client on a node port", linux.Nodes(), reader.Client(), "", true},
		{"another cluster's node", linux.Nodes(), alien.Client(), "", true},
		{"a client connecting to another cluster", alien.Server(), reader.Client(), "", true},
	} {
		seen, err := handshake(test.server, test.client)
		if seen != test.seen || (err != nil) != test.refused {
			t.Errorf("%s: unexpected result: identified as %q, error %v", test.name, seen, err)
		}
	}
}

// A certificate can be replaced while the server accepts connections.
func TestFiles_Renewed(t *testing.T) {
	home := newCertDir(t, "linux")
	linux, reader := open(t, home, "linux"), open(t, home, "")
	serial := func() (number string) {
		client := reader.Client()
		client.VerifyConnection = func(state tls.ConnectionState) error {
			number = state.PeerCertificates[0].SerialNumber.String()
			return nil
		}
		if _, err := handshake(linux.Server(), client); err != nil {
			t.Fatal(err)
		}
		return number
	}
	before := serial()
	a, err := certs.OpenAuthority(home, "test")
	if err != nil {
		t.Fatal(err)
	}
	if made, err := a.Issue("linux", []string{"10.0.0.5"}); made || err != nil {
		t.Fatalf("Issue replaced a valid certificate, or failed: %v", err)
	}
	if made, err := a.Issue("linux", []string{"10.0.0.6"}); !made || err != nil {
		t.Fatalf("Issue kept a certificate that lacks the node's address: %v", err)
	}
	later := time.Now().Add(time.Minute) // some file systems store only whole seconds
	if err := errors.Join(os.Chtimes(filepath.Join(home, "linux.pem"), later, later), linux.Reload()); err != nil {
		t.Fatal(err)
	}
	if serial() == before {
		t.Error("the server still presents the old certificate")
	}
	if err := os.WriteFile(filepath.Join(home, "linux.pem"), []byte("half"), 0o644); err != nil {
		t.Fatal(err)
	}
	if linux.Reload() == nil {
		t.Error("Reload accepted a truncated certificate")
	}
	serial() // the previous certificate still works
}

// A node's certificate expires long before the CA. For a client, which has no certificate, Ends is the CA's expiry.
func TestFiles_Ends(t *testing.T) {
	dir := newCertDir(t, "linux")
	for node, years := range map[string]time.Duration{"linux": 1, "": 9} {
		const year = 365 * 24 * time.Hour
		if left := time.Until(open(t, dir, node).Ends()); left < years*year || left > (years+2)*year {
			t.Errorf("the files of %q expire in %v, want 1 to 3 years for a node and 9 to 11 for a client", node, left)
		}
	}
}

func TestOpen_Refuses(t *testing.T) {
	home := newCertDir(t, "linux", "mac")
	copyFile := func(from, to string) {
		text, err := os.ReadFile(filepath.Join(home, from))
		if err := errors.Join(err, os.WriteFile(filepath.Join(home, to), text, 0o600)); err != nil {
			t.Fatal(err)
		}
	}
	copyFile("linux.pem", "android.pem")
	copyFile("linux.key", "android.key")
	copyFile("linux.key", "mac.key")
	for node, want := range map[string]string{"android": `certificate of "linux"`, "mac": "private key",
		"pi": "no such file"} {
		if _, err := certs.Open(home, node); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %v, want %s", node, err, want)
		}
	}
	if err := os.Remove(filepath.Join(home, "ca.key")); err != nil {
		t.Fatal(err)
	}
	_, err := certs.OpenAuthority(home, "test")
	if err == nil || !strings.Contains(err.Error(), "ca.key is on the machine") {
		t.Errorf("OpenAuthority without ca.key: got %v, want a hint where the key is", err)
	}
}
