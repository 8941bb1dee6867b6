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

// folder has an authority that has signed a certificate for each node.
func folder(t *testing.T, nodes ...string) string {
	t.Helper()
	folder := t.TempDir()
	a, err := certs.OpenAuthority(folder, "test")
	for _, node := range nodes {
		if err == nil {
			_, err = a.Issue(node, []string{"10.0.0.5"})
		}
	}
	if err != nil {
		t.Fatal(err)
	}
	return folder
}

func open(t *testing.T, folder, node string) *certs.Files {
	t.Helper()
	f, err := certs.Open(folder, node)
	if err != nil {
		t.Fatal(err)
	}
	return f
}

// meet connects two ends, and returns what the server sees of the client.
func meet(server, client *tls.Config) (seen string, err error) {
	here, there := net.Pipe()
	defer here.Close()
	defer there.Close()
	failed := make(chan error, 1)
	go func() {
		c := tls.Client(there, client)
		_, err := c.Read(make([]byte, 1)) // that a certificate is refused comes behind the handshake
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
	if theirs := <-failed; theirs != nil && !errors.Is(theirs, io.EOF) {
		err = errors.Join(err, theirs)
	}
	if node := access.ByCertificate(s.ConnectionState()); node != nil {
		seen = node.Name
	}
	return seen, err
}

func TestFiles_WhoIsLetIn(t *testing.T) {
	home, elsewhere := folder(t, "linux", "mac"), folder(t, "mac")
	linux, mac, reader, alien := open(t, home, "linux"), open(t, home, "mac"), open(t, home, ""), open(t, elsewhere, "mac")
	for _, test := range []struct {
		what           string
		server, client *tls.Config
		seen           string
		refused        bool
	}{
		{"a node at a node", linux.Nodes(), mac.Nodes(), "mac", false},
		{"a node where clients are, too", linux.Server(), mac.Client(), "mac", false},
		{"a client", linux.Server(), reader.Client(), "", false},
		{"a browser", linux.Site(), &tls.Config{RootCAs: reader.Client().RootCAs, ServerName: "10.0.0.5"}, "", false},
		{"a client among nodes", linux.Nodes(), reader.Client(), "", true},
		{"another cluster's node", linux.Nodes(), alien.Client(), "", true},
		{"another cluster's node at a client", alien.Server(), reader.Client(), "", true},
	} {
		seen, err := meet(test.server, test.client)
		if seen != test.seen || (err != nil) != test.refused {
			t.Errorf("%s: seen as %q, %v", test.what, seen, err)
		}
	}
}

// TestFiles_Renewed: a certificate is replaced while connections are taken.
func TestFiles_Renewed(t *testing.T) {
	home := folder(t, "linux")
	linux, reader := open(t, home, "linux"), open(t, home, "")
	serial := func() (number string) {
		client := reader.Client()
		client.VerifyConnection = func(state tls.ConnectionState) error {
			number = state.PeerCertificates[0].SerialNumber.String()
			return nil
		}
		if _, err := meet(linux.Server(), client); err != nil {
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
		t.Fatalf("a good certificate is replaced: %v", err)
	}
	if made, err := a.Issue("linux", []string{"10.0.0.6"}); !made || err != nil {
		t.Fatalf("one without the node's address stays: %v", err)
	}
	later := time.Now().Add(time.Minute) // where a file's time has whole seconds
	if err := errors.Join(os.Chtimes(filepath.Join(home, "linux.pem"), later, later), linux.Reload()); err != nil {
		t.Fatal(err)
	}
	if serial() == before {
		t.Error("the old certificate is still shown")
	}
	if err := os.WriteFile(filepath.Join(home, "linux.pem"), []byte("half"), 0o644); err != nil {
		t.Fatal(err)
	}
	if linux.Reload() == nil {
		t.Error("half a certificate is taken")
	}
	serial() // by the one before
}

// TestFiles_Ends: a node's certificate ends long before the authority, and a client has none of its own.
func TestFiles_Ends(t *testing.T) {
	folder := folder(t, "linux")
	for node, years := range map[string]time.Duration{"linux": 1, "": 9} {
		const year = 365 * 24 * time.Hour
		if left := time.Until(open(t, folder, node).Ends()); left < years*year || left > (years+2)*year {
			t.Errorf("%q ends in %v", node, left)
		}
	}
}

func TestOpen_Refuses(t *testing.T) {
	home := folder(t, "linux", "mac")
	rename := func(from, to string) {
		text, err := os.ReadFile(filepath.Join(home, from))
		if err := errors.Join(err, os.WriteFile(filepath.Join(home, to), text, 0o600)); err != nil {
			t.Fatal(err)
		}
	}
	rename("linux.pem", "android.pem")
	rename("linux.key", "android.key")
	rename("linux.key", "mac.key")
	for node, want := range map[string]string{"android": `certificate of "linux"`, "mac": "private key",
		"pi": "no such file"} {
		if _, err := certs.Open(home, node); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: %v, want %s", node, err, want)
		}
	}
	if err := os.Remove(filepath.Join(home, "ca.key")); err != nil {
		t.Fatal(err)
	}
	_, err := certs.OpenAuthority(home, "test")
	if err == nil || !strings.Contains(err.Error(), "ca.key is on the machine") {
		t.Errorf("without its key: %v", err)
	}
}
