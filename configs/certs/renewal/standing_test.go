package renewal

import (
	"crypto/tls"
	"errors"
	"sync"
	"testing"
	"time"

	"dht/configs/certs"
)

// serve runs the renewal service of r with the certificate in files, and returns its address.
func serve(t *testing.T, r *Renewer, files *certs.Files) string {
	listener, err := tls.Listen("tcp", "127.0.0.1:0", files.Server())
	check(t, err)
	var serving sync.WaitGroup
	serving.Go(func() {
		for conn, err := listener.Accept(); err == nil; conn, err = listener.Accept() {
			r.Serve(conn)
			conn.Close()
		}
	})
	t.Cleanup(func() {
		listener.Close()
		serving.Wait()
	})
	return listener.Addr().String()
}

func TestStanding_TrustsOnlyValidMembers(t *testing.T) {
	inTwoYears := func() time.Time { return time.Now().AddDate(2, 0, 0) }
	for _, state := range []string{"revoked", "not revoked", "unknown peer", "peer has left", "peer has expired",
		"peer is revoked", "wrong clock", "another CA"} {
		t.Run(state, func(t *testing.T) {
			a, b := newPair(t, "a", "b")
			if state != "not revoked" {
				a.Files.Revoke(certs.KeyID(b.Files.Certificate()))
			}
			peer, presented := "a", a.Files
			var err error
			switch state {
			case "unknown peer":
				peer = "c"
			case "peer has left":
				a.Members = func() []string { return []string{"b"} }
			case "peer has expired":
				a.Now = inTwoYears
			case "peer is revoked":
				b.Files.Revoke(certs.KeyID(a.Files.Certificate()))
			case "wrong clock":
				b.Files, err = certs.OpenWith(certs.Options{Dir: a.Dir, Node: "b", Now: inTwoYears})
				check(t, err)
			case "another CA":
				foreign, _ := newPair(t)
				presented = foreign.Files
			}
			peers := map[string][]string{peer: {serve(t, a, presented)}}
			s := Standing{Name: "b", Files: b.Files, Logger: b.Logger, Peers: func() map[string][]string { return peers }}
			var want error
			if state == "revoked" {
				want = certs.ErrRevoked
			}
			if err := s.check(t.Context(), peers, time.Minute); !errors.Is(err, want) {
				t.Errorf("check = %v, want %v", err, want)
			}

			peers = nil
			s.Files, err = certs.Open(a.Dir, "b")
			check(t, err)
			if err := s.Check(t.Context()); !errors.Is(err, want) {
				t.Errorf("after a restart without peers: %v, want %v", err, want)
			}
		})
	}
}
