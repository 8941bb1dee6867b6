package mesh

import (
	"context"
	"slices"
	"strings"
	"time"

	"dht/events/util/dial"
)

// dnsFallback supplies the embedded NATS server with the last known IP addresses of host names while DNS is slow or
// fails. The server looks a name up at each attempt, remembers no result, and accepts no other resolver.
//
// It is not safe for concurrent use.
type dnsFallback struct {
	hosts dial.Dialer
	seen  map[string]bool // the addresses that have been looked up
}

func newDNSFallback() *dnsFallback {
	return &dnsFallback{
		hosts: dial.Dialer{Patience: time.Millisecond}, // do not wait: the first answer only serves later failures
		seen:  map[string]bool{},
	}
}

// staleAddrs returns the last known IP addresses of those addrs whose names do not resolve promptly. connected says
// whether the server is connected. If it is, staleAddrs only looks up new names, to have their addresses ready for a
// later failure.
func (l *dnsFallback) staleAddrs(addrs []string, connected bool) (known []string) {
	for _, addr := range addrs {
		if connected && l.seen[addr] {
			continue
		}
		l.seen[addr] = true

		hostPort := strings.TrimPrefix(addr, "ws://")
		scheme := strings.TrimSuffix(addr, hostPort)
		if ips, stale, _ := l.hosts.Resolve(context.Background(), hostPort); stale {
			for _, ip := range ips {
				known = append(known, scheme+ip)
			}
		}
	}
	slices.Sort(known) // DNS servers rotate their answers
	return known
}
