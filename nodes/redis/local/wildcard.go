package local

import (
	"encoding/hex"
	"errors"
	"maps"
	"net"
	"net/netip"
	"os"
	"strings"
	"sync"
	"syscall"
	"time"
)

// rescanInterval is how often a [wildcard] looks for changed addresses. They may appear after the start: at a boot,
// with a VPN, or once duplicate address detection has finished.
const rescanInterval = 2 * time.Second

// wildcard listens on 0.0.0.0, and on each private IPv6 address of the machine.
//
// One socket for both families would also accept connections to the machine's global IPv6 addresses. A client on the
// same network makes such a connection from its own global address, which the server rejects as public. By then the
// client has connected, so it does not fall back to IPv4. Without a listener the connection fails, and the client can
// try IPv4.
type wildcard struct {
	net.Listener // IPv4

	ipv6     map[netip.Addr]net.Listener // used by one goroutine at a time
	accepted chan acceptResult
	closed   chan struct{}
	closing  sync.Once
	running  sync.WaitGroup
}

type acceptResult struct {
	conn net.Conn
	err  error
}

// listenWildcard listens on addr with IPv4, and on the same port of each private IPv6 address.
func listenWildcard(addr string) (net.Listener, error) {
	ipv4, err := net.Listen("tcp4", addr)
	if err != nil {
		return nil, err
	}

	w := &wildcard{
		Listener: ipv4,
		ipv6:     map[netip.Addr]net.Listener{},
		accepted: make(chan acceptResult),
		closed:   make(chan struct{}),
	}

	// Start the goroutines even after an error, because followAddresses is what closes the IPv6 listeners.
	err = w.rescan()
	w.running.Go(func() { w.forward(ipv4) })
	w.running.Go(w.followAddresses)
	if err != nil {
		_ = w.Close()
		return nil, err
	}
	return w, nil
}

// followAddresses keeps the IPv6 listeners up to date until w is closed, and then closes them.
func (w *wildcard) followAddresses() {
	for {
		select {
		case <-time.After(rescanInterval):
			_ = w.rescan() // the next one tries again
		case <-w.closed:
			for _, listener := range w.ipv6 {
				_ = listener.Close()
			}
			return
		}
	}
}

// rescan listens on new addresses, and stops listening on lost ones. It fails only if another program has the port. It
// ignores other errors, because a machine may lack IPv6, and an address may not be usable yet.
func (w *wildcard) rescan() (inUse error) {
	current, err := machineAddresses()
	// Whatever the loop below does not find again is lost. If the addresses are unknown, keep all listeners.
	lost := maps.Clone(w.ipv6)
	if err != nil { // as on Android, which hides its interfaces
		clear(lost)
	}

	port := w.Addr().(*net.TCPAddr).AddrPort().Port()
	for _, ip := range append(current, netip.IPv6Loopback()) {
		delete(lost, ip)
		if !ip.Is6() || !isPrivateIP(ip) || w.ipv6[ip] != nil {
			continue
		}

		listener, err := net.Listen("tcp6", netip.AddrPortFrom(ip, port).String())
		if err == nil {
			w.ipv6[ip] = listener
			w.running.Go(func() { w.forward(listener) })
		} else if errors.Is(err, syscall.EADDRINUSE) {
			inUse = err
		}
	}

	for ip, listener := range lost {
		_ = listener.Close()
		delete(w.ipv6, ip)
	}
	return inUse
}

// forward passes the connections and errors of listener to Accept, until it is closed.
func (w *wildcard) forward(listener net.Listener) {
	for {
		conn, err := listener.Accept()
		if errors.Is(err, net.ErrClosed) {
			return
		}

		select {
		case w.accepted <- acceptResult{conn, err}:
		case <-w.closed:
			if err == nil {
				_ = conn.Close()
			}
			return
		}
	}
}

// Accept waits for the next connection to any of the addresses.
func (w *wildcard) Accept() (net.Conn, error) {
	select {
	case result := <-w.accepted:
		return result.conn, result.err
	case <-w.closed:
		return nil, net.ErrClosed
	}
}

// Close stops listening on all addresses.
func (w *wildcard) Close() error {
	w.closing.Do(func() { close(w.closed) })
	err := w.Listener.Close()
	w.running.Wait()
	return err
}

// machineAddresses returns the addresses of all interfaces, or at least those of IPv6. Link-local ones have their zone.
func machineAddresses() (all []netip.Addr, _ error) {
	// On Linux, read the kernel's table instead of using the loop below. Each call of [net.Interface.Addrs] there
	// fetches the addresses of all interfaces, so the loop would take quadratic time.
	if table, err := os.ReadFile("/proc/net/if_inet6"); err == nil {
		return parseIPv6Table(string(table)), nil
	}

	interfaces, err := net.Interfaces()
	if err != nil {
		return nil, err
	}

	for _, device := range interfaces {
		addrs, err := device.Addrs()
		if err != nil {
			return nil, err
		}
		for _, addr := range addrs {
			prefix, err := netip.ParsePrefix(addr.String())
			if err != nil {
				continue
			}
			ip := prefix.Addr()
			if ip.IsLinkLocalUnicast() {
				ip = ip.WithZone(device.Name)
			}
			all = append(all, ip)
		}
	}
	return all, nil
}

// parseIPv6Table parses /proc/net/if_inet6. Each line begins with an address in hex, and ends with its interface.
func parseIPv6Table(table string) (all []netip.Addr) {
	for line := range strings.Lines(table) {
		digits, _, _ := strings.Cut(line, " ")
		raw, _ := hex.DecodeString(digits) // an error leaves too few bytes
		ip, ok := netip.AddrFromSlice(raw)
		if ip.IsLinkLocalUnicast() {
			fields := strings.Fields(line)
			ip = ip.WithZone(fields[len(fields)-1])
		}
		if ok {
			all = append(all, ip)
		}
	}
	return all
}
