package app

import (
	"crypto/tls"
	"errors"
	"fmt"
	"os"
	"strings"
	"time"

	"github.com/nats-io/nats.go"

	"dht/client/internal/transport"
	"dht/configs"
)

// ClientCertificate returns a NATS option that presents the certificate in NATS_CERT and NATS_KEY to an external server
// that requests one. Unlike [nats.ClientCert], it does not switch TLS on, and reads the files only on such a request.
// It must follow any option that sets a TLS configuration.
//
// A node's own NATS server never requests a certificate.
func ClientCertificate() nats.Option {
	certFile, keyFile := os.Getenv("NATS_CERT"), os.Getenv("NATS_KEY")
	load := func(request *tls.CertificateRequestInfo) (*tls.Certificate, error) {
		return certificateFor(request, certFile, keyFile)
	}

	return func(o *nats.Options) error {
		switch {
		case certFile == "" && keyFile == "":
			return nil
		case o.TLSConfig == nil:
			return transport.TLSIfRequired(&tls.Config{MinVersion: tls.VersionTLS12, GetClientCertificate: load})(o)
		}

		o.TLSConfig = o.TLSConfig.Clone() // direct connections to nodes share the original
		o.TLSConfig.GetClientCertificate = load
		return nil
	}
}

// certificateFor loads the client certificate, and checks it against the server's request. The server would check it
// too, but with TLS 1.3 it does so after the handshake, and its reason can be lost when it closes the connection.
func certificateFor(request *tls.CertificateRequestInfo, certFile, keyFile string) (*tls.Certificate, error) {
	pair, err := loadKeyPair(certFile, keyFile)
	if err != nil {
		return nil, fmt.Errorf("the server requests a client certificate: %w", err)
	}

	if expiry := pair.Leaf.NotAfter; time.Now().After(expiry) {
		return nil, fmt.Errorf("NATS_CERT: %s expired on %s; renew it", certFile, expiry.Local().Format(time.DateTime))
	}
	if err := request.SupportsCertificate(&pair); err != nil {
		return nil, fmt.Errorf("NATS_CERT: the server does not accept %s, issued by %q: %w; "+
			"use a certificate from a CA that the server trusts", certFile, pair.Leaf.Issuer, err)
	}
	return &pair, nil
}

// loadKeyPair is like [tls.LoadX509KeyPair], but limits the size of the files, and names the variable to correct.
func loadKeyPair(certFile, keyFile string) (none tls.Certificate, _ error) {
	switch {
	case certFile == "":
		return none, errors.New("NATS_KEY is set, but NATS_CERT is not; set both")
	case keyFile == "":
		return none, errors.New("NATS_CERT is set, but NATS_KEY is not; set both")
	case MayBeSecret(certFile): // one file may have both the certificate and its key
		return none, fmt.Errorf("NATS_CERT: %w; correct NATS_CERT", errNotAPath)
	case MayBeSecret(keyFile):
		return none, fmt.Errorf("NATS_KEY: %w; correct NATS_KEY", errNotAPath)
	}

	cert, err := configs.ReadText(certFile)
	if err != nil {
		return none, fmt.Errorf("NATS_CERT: %w; correct NATS_CERT", err)
	}
	key, err := configs.ReadText(keyFile)
	if err != nil {
		return none, fmt.Errorf("NATS_KEY: %w; correct NATS_KEY", err)
	}

	pair, err := tls.X509KeyPair(cert, key)
	if err != nil {
		return none, fmt.Errorf("%s and %s are not a PEM certificate and its key: %w; correct NATS_CERT and NATS_KEY",
			certFile, keyFile, err)
	}
	return pair, nil
}

// describeAlert is the part of [describeCause] for a TLS alert that the server has sent.
func describeAlert(alert error) string {
	// The type of a received alert is not exported, so its text identifies it.
	switch reason := strings.TrimPrefix(alert.Error(), "tls: "); reason {
	case "certificate required":
		return "the server requires a client certificate: set NATS_CERT and NATS_KEY"
	case "handshake failure": // also how TLS 1.2 reports a missing certificate
		return "the server reports a handshake failure: if it requires a client certificate, set NATS_CERT and NATS_KEY"
	case "bad certificate", "expired certificate", "revoked certificate", "unknown certificate",
		"unknown certificate authority", "unsupported certificate":
		return "the server rejected the client certificate (" + reason + "): " +
			"for an external NATS server, check NATS_CERT and NATS_KEY"
	}
	return ""
}
