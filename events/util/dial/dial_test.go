package dial

import (
	"context"
	"errors"
	"net"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"dht/nodes/nodetest/needs"
)

func TestDial_LookupDoesNotCountTowardTheTimeout(t *testing.T) {
	if testing.Short() {
		t.Skip("waits for a slow look-up")
	}
	const timeout = time.Second
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	_, port, _ := net.SplitHostPort(l.Addr().String())

	d := Dialer{Resolver: needs.Resolver(func() []string {
		<-time.After(timeout * 3 / 2)
		return []string{"127.0.0.1"}
	})}
	conn, roundTrip, err := d.Dial(t.Context(), "node.test.:"+port, timeout)
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	if roundTrip > timeout*3/2 {
		t.Errorf("the round trip of %v includes the look-up", roundTrip)
	}
}

func TestRace_TriesEveryAddress(t *testing.T) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()

	first := race(t.Context(), []string{needs.Addr(t), l.Addr().String()}, time.Minute)
	if first.err != nil {
		t.Fatal(first.err)
	}
	first.conn.Close()
}

func TestResolve_KeepsTheLastAnswer(t *testing.T) {
	// The first look-up makes channels that package net keeps, which must not belong to the bubble.
	_, _ = needs.Resolver(func() []string { return nil }).LookupHost(t.Context(), "node.test.")

	synctest.Test(t, func(t *testing.T) {
		const slow = 3 * time.Second
		type server struct {
			delay time.Duration
			ips   []string
		}
		var dns atomic.Pointer[server]
		d := Dialer{Patience: time.Second, Resolver: needs.Resolver(func() []string {
			s := dns.Load()
			time.Sleep(s.delay) // in virtual time
			return s.ips
		})}

		for _, step := range []struct {
			name  string
			dns   server
			want  []string
			stale bool
		}{
			{"the first answer is late", server{slow, []string{"127.0.0.1"}}, nil, false},
			{"it is used next time", server{slow, []string{"127.0.0.2"}}, []string{"127.0.0.1:1"}, true},
			{"so is a late change", server{slow, nil}, []string{"127.0.0.2:1"}, true},
			{"the name is unknown", server{0, nil}, []string{"127.0.0.2:1"}, true},
			{"a prompt change", server{0, []string{"127.0.0.3"}}, []string{"127.0.0.3:1"}, false},
		} {
			dns.Store(&step.dns)
			got, stale, err := d.Resolve(t.Context(), "node.test.:1")
			timedOut := errors.Is(err, context.DeadlineExceeded)
			if !slices.Equal(got, step.want) || stale != step.stale || timedOut != (step.want == nil) {
				t.Errorf("%s: got %v, %v, %v; want %v, %v", step.name, got, stale, err, step.want, step.stale)
			}
			time.Sleep(LookupTimeout)
		}
	})
}
