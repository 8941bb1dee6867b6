package doctor

import (
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"slices"
	"testing"

	"dht/configs/certs/renewal"
)

func TestStanding_NodeWithAnotherCAHasNotMoved(t *testing.T) {
	ca := &x509.Certificate{Subject: pkix.Name{CommonName: "dht home"}}
	err := &tls.CertificateVerificationError{
		UnverifiedCertificates: []*x509.Certificate{{Subject: pkix.Name{CommonName: "pi"}, Issuer: ca.Subject}},
		Err:                    x509.UnknownAuthorityError{Cert: ca},
	}
	var s standing
	s.note("pi", renewal.Reply{}, err, ca)
	s.note("mac", renewal.Reply{}, err, ca) // pi has taken its address
	if !slices.Equal(s.located, []string{"pi"}) {
		t.Errorf("located %v, want only pi", s.located)
	}
}
