package mesh

import (
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"testing"
	"time"
)

// TestDials checks that when two nodes dial each other at the same time, the same one always refuses.
func TestDials(t *testing.T) {
	certified := func(name string) tls.ConnectionState {
		return tls.ConnectionState{PeerCertificates: []*x509.Certificate{{Subject: pkix.Name{CommonName: name}}}}
	}
	for _, test := range []struct {
		self, other string
		dialed      time.Duration // how long ago; 0 means never
		refuses     bool
	}{
		{"a", "b", 0, false},
		{"a", "b", time.Millisecond, true},
		{"b", "a", time.Millisecond, false},
		{"a", "b", 2 * dialWindow, false},
	} {
		d := dialTracker{self: test.self, last: map[string]time.Time{}}
		c := d.install(&tls.Config{})
		if test.dialed > 0 {
			if err := c.VerifyConnection(certified(test.other)); err != nil {
				t.Fatal(err)
			}
			d.last[test.other] = d.last[test.other].Add(-test.dialed)
		}
		accepting, err := c.GetConfigForClient(nil)
		if err != nil {
			t.Fatal(err)
		}
		if err := accepting.VerifyConnection(certified(test.other)); (err != nil) != test.refuses {
			t.Errorf("%s dialed %s %v ago, and its check of the reverse dial returned %v",
				test.self, test.other, test.dialed, err)
		}
	}
}
