package renewal

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"dht/configs/certs"
	"dht/events/util/sleep"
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

// slowPeer is a member that begins its handshake after a delay.
type slowPeer struct {
	delay   time.Duration
	unaware bool // it has missed the revocation
}

// revokedAmong returns the Standing of a revoked node, which reaches its peers over pipes.
func revokedAmong(t *testing.T, peers ...slowPeer) *Standing {
	aware, b := newPair(t, "a", "b")
	files, err := certs.Open(aware.Dir, "a")
	check(t, err)
	unaware, _ := newPair(t, "a", "b")
	unaware.Dir = aware.Dir
	unaware.Files = files
	aware.Files.Revoke(certs.KeyID(b.Files.Certificate()))

	var addrs []string
	byAddr := map[string]slowPeer{}
	for i, peer := range peers {
		addrs = append(addrs, fmt.Sprint("peer", i))
		byAddr[addrs[i]] = peer
	}

	var serving sync.WaitGroup
	t.Cleanup(serving.Wait)
	dial := func(ctx context.Context, addr string, _ time.Duration) (net.Conn, error) {
		r := aware
		if byAddr[addr].unaware {
			r = unaware
		}
		near, far := net.Pipe()
		serving.Go(func() {
			defer far.Close()
			if sleep.For(ctx, byAddr[addr].delay) == nil {
				r.Serve(tls.Server(far, r.Files.Server()))
			}
		})
		return near, nil
	}
	return &Standing{
		Name:   "b",
		Files:  b.Files,
		Peers:  func() map[string][]string { return map[string][]string{"a": addrs} },
		Logger: b.Logger,
		dial:   dial,
	}
}

// Slow peers delay a start only briefly, even if the node is revoked.
func TestStanding_SlowPeers(t *testing.T) {
	const ms = time.Millisecond
	for name, tt := range map[string]struct {
		peers []slowPeer
		want  error
		took  time.Duration
	}{
		"in time":                   {[]slowPeer{{delay: 2999 * ms}}, certs.ErrRevoked, 2999 * ms},
		"too late":                  {[]slowPeer{{delay: 3001 * ms}}, nil, 3000 * ms},
		"in time after not revoked": {[]slowPeer{{unaware: true}, {delay: 249 * ms}}, certs.ErrRevoked, 249 * ms},
		"late after not revoked":    {[]slowPeer{{unaware: true}, {delay: 251 * ms}}, nil, 250 * ms},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s := revokedAmong(t, tt.peers...)
				begun := time.Now()
				err := s.Check(t.Context())
				if took := time.Since(begun); !errors.Is(err, tt.want) || took != tt.took {
					t.Errorf("Check = %v after %v, want %v after %v", err, took, tt.want, tt.took)
				}
			})
		})
	}
}

func TestStanding_WatchWaitsLongerThanCheck(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := revokedAmong(t, slowPeer{delay: 9 * time.Second})
		check(t, s.Check(t.Context()))

		ctx, cancel := context.WithTimeout(t.Context(), 11*time.Second) // one heartbeat, and one query
		defer cancel()
		err := s.Watch(ctx, func(string) bool { return false }, func() time.Duration { return time.Second })
		if !errors.Is(err, certs.ErrRevoked) {
			t.Errorf("Watch = %v, want ErrRevoked", err)
		}
	})
}
