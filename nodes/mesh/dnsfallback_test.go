package mesh

import (
	"slices"
	"sync/atomic"
	"testing"

	"dht/nodes/nodetest/needs"
)

func TestDNSFallback(t *testing.T) {
	var dead atomic.Bool
	dns := newDNSFallback()
	dns.hosts.Patience = 0
	dns.hosts.Resolver = needs.Resolver(func() []string {
		if dead.Load() {
			return nil
		}
		return []string{"127.0.0.1"}
	})

	addrs := []string{"ws://a.test.:1", "b.test.:2", "127.0.0.1:3"}
	if got := dns.staleAddrs(addrs, true); got != nil {
		t.Errorf("while DNS works: got %v, want none", got)
	}

	dead.Store(true)
	if got := dns.staleAddrs(addrs, true); got != nil {
		t.Errorf("while connected: got %v, want none", got)
	}
	want := []string{"127.0.0.1:2", "ws://127.0.0.1:1"}
	if got := dns.staleAddrs(addrs, false); !slices.Equal(got, want) {
		t.Errorf("without DNS: got %v, want %v", got, want)
	}
}
