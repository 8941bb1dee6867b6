package app

import (
	"crypto/tls"
	"errors"
	"net"
	"strings"
	"testing"

	"github.com/nats-io/nats.go"
)

// The configuration carries the check for revoked keys, and direct connections to nodes share it.
func TestClientCertificate_KeepsTheConfiguration(t *testing.T) {
	t.Setenv("NATS_CERT", "client.pem")
	errRevoked := errors.New("revoked")
	shared := &tls.Config{VerifyConnection: func(tls.ConnectionState) error { return errRevoked }}

	o := nats.Options{TLSConfig: shared}
	if err := ClientCertificate()(&o); err != nil {
		t.Fatal(err)
	}

	if err := o.TLSConfig.VerifyConnection(tls.ConnectionState{}); !errors.Is(err, errRevoked) {
		t.Errorf("verification returned %v, want %v", err, errRevoked)
	}
	if shared.GetClientCertificate != nil {
		t.Error("the shared configuration presents the certificate too")
	}
}

func TestUserMessage_TLSAlerts(t *testing.T) {
	for alert, want := range map[tls.AlertError]string{
		40:  "if it requires a client certificate, set NATS_CERT",
		45:  "rejected the client certificate (expired certificate)",
		48:  "rejected the client certificate (unknown certificate authority)",
		80:  "internal error",
		116: "the server requires a client certificate: set NATS_CERT",
	} {
		if got := UserMessage(&net.OpError{Op: "remote error", Err: alert}); !strings.Contains(got, want) {
			t.Errorf("alert %d reads %q, want %q", alert, got, want)
		}
	}
}
