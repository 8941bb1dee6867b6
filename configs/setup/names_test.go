package setup_test

import (
	"crypto/tls"
	"errors"
	"os"
	"path/filepath"
	"testing"

	"dht/configs/setup"
	"dht/events"
)

func TestAddNames(t *testing.T) {
	c, err := setup.Create(t.TempDir(), setup.ClusterFile("home", 1, []setup.Host{{Node: "a", Address: "10.0.0.5"}}))
	if err != nil {
		t.Fatal(err)
	}
	file := filepath.Join(c.TLSFolder(), "a.pem")
	certify := func(wantMade int) {
		t.Helper()
		if made, err := setup.Certify(c); err != nil || len(made) != wantMade {
			t.Fatalf("Certify issued the wrong number of certificates: %v, %v", made, err)
		}
		pair, err := tls.LoadX509KeyPair(file, filepath.Join(c.TLSFolder(), "a.key"))
		if err != nil {
			t.Fatal(err)
		}
		for _, host := range []string{"10.0.0.5", "dht", "10.0.0.99", "any.example"} {
			if err := pair.Leaf.VerifyHostname(host); err != nil {
				t.Error(err)
			}
		}
	}
	if err := errors.Join(setup.AddNames(c, []string{"dht"}), setup.AddNames(c, []string{"10.0.0.99", "*.example"})); err != nil {
		t.Fatal(err)
	}
	certify(1)
	if err := setup.AddNames(c, []string{"dht:7401"}); !errors.Is(err, events.ErrConfig) {
		t.Errorf("a name with a port: got %v, want ErrConfig", err)
	}
	certify(0)
	if err := os.Remove(file); err != nil { // so that it is renewed
		t.Fatal(err)
	}
	certify(1)
}
