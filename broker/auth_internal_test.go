package broker

import (
	"crypto/tls"
	"crypto/x509"
	"testing"

	"github.com/nats-io/nats-server/v2/server"
)

// leafLogin is a leaf's connection with the given TLS state.
type leafLogin struct {
	server.ClientAuthentication
	state *tls.ConnectionState
}

func (leafLogin) Kind() int                                     { return server.LEAF }
func (l leafLogin) GetTLSConnectionState() *tls.ConnectionState { return l.state }

// A leaf may use every subject, so no password admits one.
func TestAuthenticator_LeafNeedsACertificate(t *testing.T) {
	a := newAuthenticator(func(Credentials) (Permissions, error) { return Permissions{}, nil })
	for name, tt := range map[string]struct {
		state *tls.ConnectionState
		want  bool
	}{
		"no TLS":         {nil, false},
		"no certificate": {&tls.ConnectionState{}, false},
		"a certificate":  {&tls.ConnectionState{PeerCertificates: []*x509.Certificate{{}}}, true},
	} {
		if got := a.Check(leafLogin{state: tt.state}); got != tt.want {
			t.Errorf("a leaf with %s is admitted: %t", name, got)
		}
	}
}
