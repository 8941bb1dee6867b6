package access

import (
	"context"
	"net/netip"
	"slices"
	"sync"
)

// fairMutex is a mutex that is granted to source addresses in turn, so that a client which guesses passwords cannot
// starve clients on other machines. The zero value is unlocked.
type fairMutex struct {
	mu      sync.Mutex // guards what follows
	locked  bool
	order   []string                   // sources with waiters, the next one first
	waiting map[string][]chan struct{} // a queue for each source; closing a channel grants the lock
}

// sourceOf returns the host of a host:port address. For IPv6 it returns the network, because one machine has many
// addresses.
func sourceOf(address string) string {
	at, err := netip.ParseAddrPort(address)
	if err != nil {
		return ""
	}
	host := at.Addr().Unmap()
	if host.Is4() {
		return host.String()
	}
	network, _ := host.Prefix(64)
	return network.String()
}

// lock acquires the lock for a client at address, unless ctx is done first.
func (f *fairMutex) lock(ctx context.Context, address string) error {
	source := sourceOf(address)
	turn := make(chan struct{})

	f.mu.Lock()
	if !f.locked {
		f.locked = true
		f.mu.Unlock()
		return nil
	}

	if f.waiting == nil {
		f.waiting = map[string][]chan struct{}{}
	}
	if len(f.waiting[source]) == 0 {
		f.order = append(f.order, source)
	}
	f.waiting[source] = append(f.waiting[source], turn)
	f.mu.Unlock()

	select {
	case <-turn:
		return nil
	case <-ctx.Done():
		f.cancel(source, turn)
		return ctx.Err()
	}
}

// cancel removes a waiter. If the waiter was granted the lock meanwhile, cancel passes the lock on to the next one.
func (f *fairMutex) cancel(source string, turn chan struct{}) {
	f.mu.Lock()
	defer f.mu.Unlock()
	at := slices.Index(f.waiting[source], turn)
	if at < 0 {
		f.next()
		return
	}

	f.waiting[source] = slices.Delete(f.waiting[source], at, at+1)
	if len(f.waiting[source]) == 0 {
		delete(f.waiting, source)
		f.order = slices.DeleteFunc(f.order, func(other string) bool { return other == source })
	}
}

func (f *fairMutex) unlock() {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.next()
}

// next grants the lock to the next waiter, if any. The caller holds mu.
func (f *fairMutex) next() {
	f.locked = len(f.order) > 0
	if !f.locked {
		return
	}

	source := f.order[0]
	f.order = f.order[1:]
	close(f.waiting[source][0])
	f.waiting[source] = f.waiting[source][1:]

	// A source with further waiters goes to the end of the line.
	if len(f.waiting[source]) == 0 {
		delete(f.waiting, source)
		return
	}
	f.order = append(f.order, source)
}
