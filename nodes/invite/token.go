// Package invite implements the token and the protocol of dht invite and dht join.
//
// Three processes take part. The inviter has the token's secret and the key of the certificate authority (CA). It
// listens on no port: it polls a few nodes, whose [Relay] passes requests on. The newcomer connects to the TCP port of
// one of them with [Dial], which verifies the CA, and sends its public key. The inviter replies with a [Grant].
//
// The secret is never sent. It authenticates each request and reply with an HMAC, so a relaying node can neither use
// the token nor change a message. The newcomer's clock plays no part. The package reads and writes no file. See
// docs/design/trust.md, and read token.go first.
package invite

import (
	"bytes"
	"crypto/rand"
	"crypto/sha256"
	"crypto/x509"
	"encoding/base32"
	"encoding/binary"
	"encoding/hex"
	"encoding/pem"
	"fmt"
	"hash/crc32"
	"slices"
	"strings"

	"dht/events"
	"dht/nodes/placement"
)

// Kind is what a token sets up.
type Kind byte

// The kinds of tokens.
const (
	ForNode Kind = 'n' // a node, and a login for the commands on its machine
	ForUser Kind = 'u' // only a login
	// ForRecovery moves the machines of a cluster to a new CA. It names the node that has the CA key, which answers
	// requests itself. It admits no new machine, and works any number of times.
	ForRecovery Kind = 'r'
)

const (
	tokenPrefix     = "dht1" // includes the version of the format
	fingerprintSize = 20
	secretSize      = 16
	headerSize      = 1 + fingerprintSize + secretSize
)

// Token lets one machine join a cluster.
type Token struct {
	Kind  Kind
	Name  string   // of the node or the user
	Addrs []string // the TCP addresses of the relaying nodes

	fingerprint [fingerprintSize]byte // of the CA's certificate
	secret      [secretSize]byte
}

// NewToken returns a token with a new secret and no addresses, for the first certificate in caPEM.
func NewToken(kind Kind, name string, caPEM []byte) (Token, error) {
	t := Token{Kind: kind, Name: name}
	block, _ := pem.Decode(caPEM)
	if block == nil {
		return t, fmt.Errorf("%w: the CA's file has no certificate in PEM format", events.ErrConfig)
	}
	t.fingerprint = fingerprintOf(block.Bytes)
	_, _ = rand.Read(t.secret[:]) // never fails
	return t, nil
}

func fingerprintOf(der []byte) [fingerprintSize]byte {
	sum := sha256.Sum256(der)
	return [fingerprintSize]byte(sum[:])
}

// encoding has only letters and digits, so that a double click selects the whole token.
func encoding() *base32.Encoding {
	return base32.NewEncoding("abcdefghijklmnopqrstuvwxyz234567").WithPadding(base32.NoPadding)
}

// Encode returns the text of the token, which includes the secret. The bytes are the kind, the fingerprint, the secret,
// the name and the addresses with spaces between them, and a checksum that detects a mistake in copying.
func (t Token) Encode() string {
	b := slices.Concat([]byte{byte(t.Kind)}, t.fingerprint[:], t.secret[:])
	b = append(b, strings.Join(append([]string{t.Name}, t.Addrs...), " ")...)
	return tokenPrefix + encoding().EncodeToString(binary.BigEndian.AppendUint32(b, crc32.ChecksumIEEE(b)))
}

// ParseToken is the inverse of [Token.Encode]. It ignores white space, which terminals and mail programs insert, and
// the words "dht join" or "dht recover" in front. Its errors do not quote the text.
func ParseToken(text string) (t Token, err error) {
	text = strings.TrimPrefix(strings.ToLower(strings.Join(strings.Fields(text), "")), "dhtjoin")
	text, ok := strings.CutPrefix(strings.TrimPrefix(text, "dhtrecover"), tokenPrefix)
	if !ok {
		return t, fmt.Errorf("%w: this is not a token: tokens begin with %s, and dht invite prints them",
			events.ErrUsage, tokenPrefix)
	}

	damaged := fmt.Errorf("%w: the token is cut off or mistyped: copy the whole line that dht invite printed",
		events.ErrUsage)
	b, err := encoding().DecodeString(text)
	end := len(b) - crc32.Size
	if err != nil || end < headerSize || crc32.ChecksumIEEE(b[:end]) != binary.BigEndian.Uint32(b[end:]) {
		return t, damaged
	}

	words := strings.Fields(string(b[headerSize:end]))
	t.Kind = Kind(b[0])
	if !slices.Contains([]Kind{ForNode, ForUser, ForRecovery}, t.Kind) || len(words) < 2 ||
		placement.CheckName("node", words[0]) != nil {
		return Token{}, damaged
	}

	t.Name = words[0]
	t.Addrs = words[1:]
	t.fingerprint = [fingerprintSize]byte(b[1:])
	t.secret = [secretSize]byte(b[1+fingerprintSize:])
	return t, nil
}

// ID identifies the token without revealing its secret.
func (t Token) ID() string { return hex.EncodeToString(t.mac("id", nil)[:8]) }

// Login returns the name of the user that the token creates.
func (t Token) Login() string {
	if t.Kind == ForUser {
		return t.Name
	}
	return "machine-" + t.Name
}

// FindCA returns the certificate in caPEM that has the token's fingerprint, or nil.
func (t Token) FindCA(caPEM []byte) *x509.Certificate {
	for block, rest := pem.Decode(caPEM); block != nil; block, rest = pem.Decode(rest) {
		if got := fingerprintOf(block.Bytes); bytes.Equal(got[:], t.fingerprint[:]) {
			ca, _ := x509.ParseCertificate(block.Bytes)
			return ca
		}
	}
	return nil
}

// OnlyCertificates returns the certificates in a PEM file, without any key that was stored beside them.
func OnlyCertificates(text []byte) (certificates []byte) {
	for block, rest := pem.Decode(text); block != nil; block, rest = pem.Decode(rest) {
		if block.Type == "CERTIFICATE" {
			certificates = append(certificates, pem.EncodeToMemory(block)...)
		}
	}
	return certificates
}
