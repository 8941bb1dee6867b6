package hosts

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"net/netip"
	"os"
	"runtime"
	"slices"
	"sync"
	"sync/atomic"

	"golang.org/x/sys/unix"
)

// Network is a set of hosts that reach each other through a router. It is safe for concurrent use.
type Network struct {
	seed   uint64
	subnet netip.Prefix
	done   chan struct{}
	wait   sync.WaitGroup
	close  sync.Once

	mu    sync.RWMutex // guards what follows
	last  netip.Addr   // the last address given to a host
	hosts []*Host
	at    map[netip.Addr]*Host
}

// Host is one machine of a [Network]. It is safe for concurrent use.
type Host struct {
	network   *Network
	namespace int // a file descriptor
	device    device
	link      atomic.Pointer[Link]
	up, down  pipe
	traffic   counters
	moving    sync.Mutex // held while the host gets another address
	addr      netip.Addr // guarded by network.mu
}

// Open creates an IPv6 or IPv4 network whose only host is this machine. seed determines which packets are lost. Open
// returns [errors.ErrUnsupported] if hosts cannot be created.
func Open(ipv6 bool, seed uint64) (*Network, error) {
	if os.Getuid() != 0 {
		return nil, fmt.Errorf("%w: only root can make hosts", errors.ErrUnsupported)
	}
	subnet, err := freeSubnet(ipv6)
	if err != nil {
		return nil, err
	}
	n := &Network{seed: seed, subnet: subnet, last: subnet.Addr(), done: make(chan struct{}), at: map[netip.Addr]*Host{}}
	// The first host is this machine, so it enters no new namespace.
	if _, err := n.add(func() error { return nil }); err != nil {
		return nil, errors.Join(err, n.Close())
	}
	return n, nil
}

// freeSubnet picks a random subnet from 198.18.0.0/15, which is reserved for tests, or from the private range fd00::/8.
// It avoids this machine's addresses, because other tests may be running.
func freeSubnet(ipv6 bool) (netip.Prefix, error) {
	taken, err := net.InterfaceAddrs()
	if err != nil {
		return netip.Prefix{}, err
	}
	for {
		random := rand.Uint32()
		subnet := netip.PrefixFrom(netip.AddrFrom4([4]byte{198, 18 + byte(random>>8)%2, byte(random), 0}), 24)
		if ipv6 {
			subnet = netip.PrefixFrom(netip.AddrFrom16([16]byte{0xfd, byte(random >> 24), byte(random >> 16), byte(random >> 8),
				byte(random)}), 64)
		}
		if !slices.ContainsFunc(taken, func(a net.Addr) bool {
			other, err := netip.ParsePrefix(a.String())
			return err == nil && other.Overlaps(subnet)
		}) {
			return subnet, nil
		}
	}
}

// Add creates a host.
func (n *Network) Add() (*Host, error) {
	return n.add(func() error {
		if err := unix.Unshare(unix.CLONE_NEWNET); err != nil {
			return fmt.Errorf("make a network namespace: %w", err)
		}
		return bringUp("lo")
	})
}

// add creates a host in the namespace that enter switches to.
func (n *Network) add(enter func() error) (*Host, error) {
	h := &Host{network: n}
	h.up.queue = make(chan packet, maxQueued)
	h.down.queue = make(chan packet, maxQueued)
	h.Set(Link{})

	err := onThread(func() (err error) {
		if err := enter(); err != nil {
			return err
		}
		h.namespace, err = unix.Open("/proc/thread-self/ns/net", unix.O_RDONLY|unix.O_CLOEXEC, 0)
		if err != nil {
			return err
		}
		h.device, err = openDevice()
		if err != nil {
			return errors.Join(err, unix.Close(h.namespace))
		}
		return bringUp(h.device.name)
	})
	if err != nil {
		return nil, err
	}

	n.mu.Lock()
	n.hosts = append(n.hosts, h)
	number := uint64(len(n.hosts))
	n.mu.Unlock()
	n.wait.Go(func() { n.route(h, rand.New(rand.NewPCG(n.seed, number))) })
	return h, h.Move()
}

// onThread runs f on its own thread, which then exits, so that no other goroutine runs in the namespace that f enters.
func onThread(f func() error) error {
	done := make(chan error)
	go func() {
		runtime.LockOSThread() // and never unlocked
		done <- f()
	}()
	return <-done
}

// Do runs f on the host. The sockets that f opens and the processes that it starts belong to the host, but those of
// other goroutines do not.
func (h *Host) Do(f func() error) error {
	return onThread(func() error {
		if err := unix.Setns(h.namespace, unix.CLONE_NEWNET); err != nil {
			return fmt.Errorf("enter a network namespace: %w", err)
		}
		return f()
	})
}

// Addr returns the host's current address.
func (h *Host) Addr() netip.Addr {
	h.network.mu.RLock()
	defer h.network.mu.RUnlock()
	return h.addr
}

// Set changes the host's link from now on.
func (h *Host) Set(l Link) { h.link.Store(&l) }

// Move replaces the host's address by one that was never used. Traffic between other hosts continues meanwhile.
func (h *Host) Move() error {
	h.moving.Lock()
	defer h.moving.Unlock()

	n := h.network
	n.mu.Lock()
	n.last = n.last.Next()
	old := h.addr
	addr := n.last
	n.mu.Unlock()

	// The address is assigned without the lock, which the router needs for every packet.
	if err := h.Do(func() error { return assign(h.device.name, old, addr, n.subnet.Bits()) }); err != nil {
		return fmt.Errorf("give a host the address %s: %w", addr, err)
	}

	n.mu.Lock()
	defer n.mu.Unlock()
	delete(n.at, old)
	h.addr = addr
	n.at[addr] = h
	return nil
}

// Close shuts the network down. Processes that still run on a host are left isolated.
func (n *Network) Close() (err error) {
	n.close.Do(func() {
		close(n.done)
		for _, h := range n.hosts {
			err = errors.Join(err, h.device.Close(), unix.Close(h.namespace))
		}
		n.wait.Wait()
	})
	return err
}
