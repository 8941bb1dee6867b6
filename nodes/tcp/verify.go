package tcp

import "crypto/tls"

// VerifyAgain repeats the verification of a peer's certificate. Call it once the connection is registered where a
// revocation would find and close it, as [Pool.Disconnect] does. A revocation during the handshake could not do that.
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
