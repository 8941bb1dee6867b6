package hosts

import (
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"
)

// device is a TUN interface. This process reads from it the packets that its host sends, and writes those that the host
// receives. It disappears when the process exits.
type device struct {
	*os.File
	name string
}

// openDevice creates an interface in the namespace of the calling thread.
func openDevice() (device, error) {
	file, err := unix.Open("/dev/net/tun", unix.O_RDWR|unix.O_NONBLOCK|unix.O_CLOEXEC, 0)
	if err != nil {
		return device{}, fmt.Errorf("%w: open /dev/net/tun: %w", errors.ErrUnsupported, err)
	}
	request, err := unix.NewIfreq("dht%d") // the kernel substitutes a free number
	if err == nil {
		request.SetUint16(unix.IFF_TUN | unix.IFF_NO_PI)
		err = unix.IoctlIfreq(file, unix.TUNSETIFF, request)
	}
	if err != nil {
		_ = unix.Close(file)
		return device{}, fmt.Errorf("make a network interface: %w", err)
	}
	return device{os.NewFile(uintptr(file), "tun"), request.Name()}, nil
}

// bringUp enables an interface in the calling thread's namespace.
func bringUp(name string) error {
	return withSocket(unix.AF_INET, func(socket int) error {
		request, err := unix.NewIfreq(name)
		if err != nil {
			return err
		}
		request.SetUint16(unix.IFF_UP | unix.IFF_RUNNING)
		return unix.IoctlIfreq(socket, unix.SIOCSIFFLAGS, request)
	})
}

// assign replaces the address of an interface. The kernel adds the route to the address's subnet. A new IPv4 address
// replaces the previous one by itself. An IPv6 address is only added, so old is removed first.
func assign(name string, old, addr netip.Addr, bits int) error {
	if addr.Is4() {
		return withSocket(unix.AF_INET, func(socket int) error { return assign4(socket, name, addr, bits) })
	}
	err := withSocket(unix.AF_INET6, func(socket int) error {
		if old.IsValid() {
			if err := change6(socket, unix.SIOCDIFADDR, name, old, bits); err != nil {
				return err
			}
		}
		if err := change6(socket, unix.SIOCSIFADDR, name, addr, bits); err != nil {
			return err
		}
		return awaitAddress(addr)
	})
	if errors.Is(err, unix.EACCES) || errors.Is(err, unix.EAFNOSUPPORT) {
		return fmt.Errorf("%w: IPv6 is switched off: %w", errors.ErrUnsupported, err)
	}
	return err
}

func assign4(socket int, name string, addr netip.Addr, bits int) error {
	mask := ^uint32(0) << (32 - bits)
	for _, step := range []struct {
		op    uint
		value []byte
	}{
		{unix.SIOCSIFADDR, addr.AsSlice()},
		{unix.SIOCSIFNETMASK, []byte{byte(mask >> 24), byte(mask >> 16), byte(mask >> 8), byte(mask)}},
	} {
		request, err := unix.NewIfreq(name)
		if err == nil {
			err = request.SetInet4Addr(step.value)
		}
		if err == nil {
			err = unix.IoctlIfreq(socket, step.op, request)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// change6 adds or removes an IPv6 address, which needs its own ioctl structure.
func change6(socket int, op uintptr, name string, addr netip.Addr, bits int) error {
	named, err := unix.NewIfreq(name)
	if err != nil {
		return err
	}
	if err := unix.IoctlIfreq(socket, unix.SIOCGIFINDEX, named); err != nil {
		return err
	}
	request := struct {
		addr        [16]byte
		bits, index uint32
	}{addr.As16(), uint32(bits), named.Uint32()}
	_, _, errno := unix.Syscall(unix.SYS_IOCTL, uintptr(socket), op, uintptr(unsafe.Pointer(&request)))
	if errno != 0 {
		return errno
	}
	return nil
}

// awaitAddress waits until a new IPv6 address can be bound, which takes the kernel a moment.
func awaitAddress(addr netip.Addr) error {
	for deadline := time.Now().Add(10 * time.Second); ; time.Sleep(time.Millisecond) {
		conn, err := net.ListenUDP("udp6", net.UDPAddrFromAddrPort(netip.AddrPortFrom(addr, 0)))
		if err == nil {
			return conn.Close()
		}
		if !errors.Is(err, unix.EADDRNOTAVAIL) || time.Now().After(deadline) {
			return err
		}
	}
}

// withSocket calls f with a socket for configuring interfaces.
func withSocket(family int, f func(socket int) error) error {
	socket, err := unix.Socket(family, unix.SOCK_DGRAM|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return err
	}
	defer unix.Close(socket)
	return f(socket)
}
