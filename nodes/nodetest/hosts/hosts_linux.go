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

// Network is hosts that reach each other through a router. Safe for concurrent use.
type Network struct {
	seed   uint64
	subnet netip.Prefix
	done   chan struct{}
	wait   sync.WaitGroup
	close  sync.Once

	mu    sync.RWMutex // guards what follows
	last  netip.Addr   // that was given to a host
	hosts []*Host
	at    map[netip.Addr]*Host
}

// Host is one machine of a [Network]. Safe for concurrent use.
type Host struct {
	network   *Network
	namespace int // a file
	device    device
	link      atomic.Pointer[Link]
	up, down  pipe
	traffic   counters
	moving    sync.Mutex // held while the host gets another address
	addr      netip.Addr // guarded by network.mu
}

// Open makes a network, by IPv6 or IPv4, on which this machine is the only host. Which packets are lost is drawn
// from seed. Where there can be no hosts it is [errors.ErrUnsupported].
func Open(ipv6 bool, seed uint64) (*Network, error) {
	if os.Getuid() != 0 {
		return nil, fmt.Errorf("%w: only root can make hosts", errors.ErrUnsupported)
	}
	subnet, err := freeSubnet(ipv6)
	if err != nil {
		return nil, err
	}
	n := &Network{seed: seed, subnet: subnet, last: subnet.Addr(), done: make(chan struct{}), at: map[netip.Addr]*Host{}}
	if _, err := n.add(func() error { return nil }); err != nil {
		return nil, errors.Join(err, n.Close())
	}
	return n, nil
}

// freeSubnet draws one that is for tests, and on which this machine has no address: other tests may run.
func freeSubnet(ipv6 bool) (netip.Prefix, error) {
	taken, err := net.InterfaceAddrs()
	if err != nil {
		return netip.Prefix{}, err
	}
	for {
		draw := rand.Uint32()
		subnet := netip.PrefixFrom(netip.AddrFrom4([4]byte{198, 18 + byte(draw>>8)%2, byte(draw), 0}), 24)
		if ipv6 {
			subnet = netip.PrefixFrom(netip.AddrFrom16([16]byte{0xfd, byte(draw >> 24), byte(draw >> 16), byte(draw >> 8),
				byte(draw)}), 64)
		}
		if !slices.ContainsFunc(taken, func(a net.Addr) bool {
			other, err := netip.ParsePrefix(a.String())
			return err == nil && other.Overlaps(subnet)
		}) {
			return subnet, nil
		}
	}
}

// Add makes a host.
func (n *Network) Add() (*Host, error) {
	return n.add(func() error {
		if err := unix.Unshare(unix.CLONE_NEWNET); err != nil {
			return fmt.Errorf("make a network namespace: %w", err)
		}
		return raise("lo")
	})
}

// add makes a host of the namespace that enter enters.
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
		return raise(h.device.name)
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

// onThread runs f on a thread of its own, which ends with it: nobody else gets into the namespace that f enters.
func onThread(f func() error) error {
	done := make(chan error)
	go func() {
		runtime.LockOSThread() // and never unlocked
		done <- f()
	}()
	return <-done
}

// Do runs f on the host: the sockets that it opens are there, and so are the processes that it starts. What it
// leaves to other goroutines is not.
func (h *Host) Do(f func() error) error {
	return onThread(func() error {
		if err := unix.Setns(h.namespace, unix.CLONE_NEWNET); err != nil {
			return fmt.Errorf("enter a network namespace: %w", err)
		}
		return f()
	})
}

// Addr is where the others reach the host.
func (h *Host) Addr() netip.Addr {
	h.network.mu.RLock()
	defer h.network.mu.RUnlock()
	return h.addr
}

// Set changes the host's link from now on.
func (h *Host) Set(l Link) { h.link.Store(&l) }

// Move gives the host an address that nobody had before, in place of its own. Meanwhile the others reach each other.
func (h *Host) Move() error {
	h.moving.Lock()
	defer h.moving.Unlock()
	n := h.network
	n.mu.Lock()
	n.last = n.last.Next()
	old := h.addr
	addr := n.last
	n.mu.Unlock()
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

// Close ends the network. What still runs on a host stays there alone.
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
