package broker

import (
	"crypto/rand"
	"crypto/subtle"
	"encoding/base64"
	"errors"
	"math"

	"github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nkeys"
)

// Credentials are what a client sends when it connects: a user with a password, or a key.
type Credentials struct {
	User, Password string
	Nkey           string // public key; the client's signature has been verified
	Address        string // host:port from which it has connected; empty if Nkey is set
}

// Permissions are the subjects, maybe with wildcards, that a client may use.
type Permissions struct{ Publish, Subscribe []string }

// ErrTryLater is returned by [Options.Authenticate] for a login that cannot be checked now. The connection is then
// closed without reporting an authorization violation, because that error would make NATS clients stop reconnecting.
var ErrTryLater = errors.New("the login cannot be checked now")

// authenticator authenticates clients and assigns their permissions.
type authenticator struct {
	server       *server.Server
	authenticate func(Credentials) (Permissions, error)
	token        string // for in-process clients; not a user, because a reload disconnects users
}

var _ server.Authentication = (*authenticator)(nil)

func newAuthenticator(authenticate func(Credentials) (Permissions, error)) *authenticator {
	return &authenticator{authenticate: authenticate, token: rand.Text()}
}

// Check reports whether a client may connect, and limits it to its permissions.
func (a *authenticator) Check(c server.ClientAuthentication) bool {
	if c.Kind() == server.LEAF {
		// The handshake has required a certificate that only nodes have.
		state := c.GetTLSConnectionState()
		return state != nil && len(state.PeerCertificates) > 0
	}

	sent := c.GetOpts()
	if sent.Token != "" {
		return subtle.ConstantTimeCompare([]byte(sent.Token), []byte(a.token)) == 1
	}

	creds := Credentials{User: sent.Username, Password: sent.Password}
	if address := c.RemoteAddress(); address != nil {
		creds.Address = address.String()
	}
	if sent.Nkey != "" {
		if !hasSigned(sent.Nkey, sent.Sig, c.GetNonce()) {
			return false
		}
		creds = Credentials{Nkey: sent.Nkey}
	}

	perms, err := a.authenticate(creds)
	if errors.Is(err, ErrTryLater) {
		_ = a.server.DisconnectClientByID(c.GetID()) // before the server reports a violation
	}
	if err != nil {
		return false
	}

	// The server has the name already. It would write it to sent again, which a reload may be reading.
	c.RegisterUser(&server.User{Permissions: &server.Permissions{
		Publish:   &server.SubjectPermission{Allow: perms.Publish},
		Subscribe: &server.SubjectPermission{Allow: perms.Subscribe},
	}})
	return true
}

// hasSigned reports whether signature is that of nonce by the private half of a key.
func hasSigned(public, signature string, nonce []byte) bool {
	key, err := nkeys.FromPublicKey(public)
	if err != nil {
		return false
	}
	signed, err := base64.RawURLEncoding.DecodeString(signature)
	return err == nil && key.Verify(nonce, signed) == nil
}

// Disconnect closes the connections of the clients for which changed returns true. changed gets a client's user name or
// public key, and reports whether that was removed or changed. Clients that are still authorized reconnect
// automatically.
func (b *Broker) Disconnect(changed func(user string) bool) {
	// Use one page: pagination would skip clients when others disconnect.
	list, err := b.server.Connz(&server.ConnzOptions{Username: true, Limit: math.MaxInt})
	if err != nil { // only for invalid options
		return
	}
	for _, c := range list.Conns {
		if changed(c.AuthorizedUser) {
			_ = b.server.DisconnectClientByID(c.Cid) // it may have left already
		}
	}
}
