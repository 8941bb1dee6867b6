package tcp

import "crypto/tls"

// VerifyAgain repeats the verification of a peer's certificate. Call it once the connection can be found by its
// certificate: a revocation during the handshake has missed it.
func VerifyAgain(config *tls.Config, state tls.ConnectionState) error {
	if config.VerifyPeerCertificate == nil {
		return nil
	}
	var chain [][]byte
	for _, c := range state.PeerCertificates {
		chain = append(chain, c.Raw)
	}
	return config.VerifyPeerCertificate(chain, nil)
}
