//go:build linux

package hosts_test

import (
	"errors"
	"io"
	"net"
	"net/netip"
	"sync"
	"testing"
	"time"

	"dht/nodes/nodetest/hosts"
)

// open returns a network, a host on it that echoes UDP packets, and a socket on this machine.
func open(t testing.TB, ipv6 bool) (*hosts.Network, *hosts.Host, *net.UDPConn) {
	t.Helper()
	n, err := hosts.Open(ipv6, 1)
	if errors.Is(err, errors.ErrUnsupported) {
		t.Skip(err)
	} else if err != nil {
		t.Fatal(err)
	}
	h, err := n.Add()
	if err != nil {
		t.Fatal(errors.Join(err, n.Close()))
	}
	remote := listen(t, h, 7)
	done := make(chan struct{})
	go func() {
		defer close(done)
		for buf := make([]byte, 1500); ; {
			size, from, err := remote.ReadFromUDPAddrPort(buf)
			if err != nil {
				return
			}
			_, _ = remote.WriteToUDPAddrPort(buf[:size], from)
		}
	}()
	local, err := net.ListenUDP("udp", nil)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := errors.Join(local.Close(), remote.Close(), n.Close()); err != nil {
			t.Error(err)
		}
		<-done
	})
	return n, h, local
}

func listen(t testing.TB, h *hosts.Host, port int) (conn *net.UDPConn) {
	t.Helper()
	if err := h.Do(func() (err error) {
		conn, err = net.ListenUDP("udp", &net.UDPAddr{Port: port})
		return err
	}); err != nil {
		t.Fatal(err)
	}
	return conn
}

// echoes sends count packets one at a time, and returns how many were echoed within the timeout.
func echoes(t *testing.T, conn *net.UDPConn, to netip.Addr, count int, timeout time.Duration) (received int) {
	t.Helper()
	for i := range count {
		if _, err := conn.WriteToUDPAddrPort([]byte{byte(i)}, netip.AddrPortFrom(to, 7)); err != nil {
			t.Fatal(err)
		}
		_ = conn.SetReadDeadline(time.Now().Add(timeout))
		if _, err := conn.Read(make([]byte, 1)); err == nil {
			received++
		}
	}
	return received
}

const echoTimeout = 5 * time.Second // generous, for busy machines

func TestNetwork(t *testing.T) {
	if testing.Short() {
		t.Skip("takes long")
	}
	for _, family := range []string{"IPv4", "IPv6"} {
		t.Run(family, func(t *testing.T) {
			_, h, conn := open(t, family == "IPv6")
			if received := echoes(t, conn, h.Addr(), 10, echoTimeout); received != 10 {
				t.Errorf("%d packets came back, want 10", received)
			}
			h.Set(hosts.Link{Loss: 1})
			if received := echoes(t, conn, h.Addr(), 1, 50*time.Millisecond); received != 0 {
				t.Error("a host that is cut off replied")
			}
			h.Set(hosts.Link{Delay: 100 * time.Millisecond})
			begun := time.Now()
			if received := echoes(t, conn, h.Addr(), 1, echoTimeout); received != 1 ||
				time.Since(begun) < 100*time.Millisecond {
				t.Errorf("%d packets came back over a slow link after %v, want 1 after at least 100ms",
					received, time.Since(begun))
			}
			h.Set(hosts.Link{Loss: 0.5})
			if received := echoes(t, conn, h.Addr(), 100, 20*time.Millisecond); received < 5 || received > 50 {
				t.Errorf("%d of 100 packets came back with half lost each way, want about 25", received)
			}
			h.Set(hosts.Link{})
			old := h.Addr()
			if err := h.Move(); err != nil {
				t.Fatal(err)
			}
			if received := echoes(t, conn, old, 1, 50*time.Millisecond); received != 0 {
				t.Error("the host still replies at its old address")
			}
			if received := echoes(t, conn, h.Addr(), 1, echoTimeout); received != 1 {
				t.Error("the host does not reply at its new address")
			}
		})
	}
}

func TestNetwork_Partition(t *testing.T) {
	n, h, local := open(t, false)
	other, err := n.Add()
	if err != nil {
		t.Fatal(err)
	}
	conn := listen(t, other, 0)
	defer conn.Close()
	h.Set(hosts.Link{Side: 1})
	for side, want := range []int{1, 1, 0} {
		other.Set(hosts.Link{Side: side})
		timeout := echoTimeout
		if want == 0 {
			timeout = 50 * time.Millisecond
		}
		if received := echoes(t, conn, h.Addr(), 1, timeout); received != want {
			t.Errorf("from side %d to side 1: %d packets came back, want %d", side, received, want)
		}
	}
	if received := echoes(t, local, h.Addr(), 1, echoTimeout); received != 1 {
		t.Error("this machine cannot reach the host on side 1")
	}
}

func TestHost_Bandwidth(t *testing.T) {
	if testing.Short() {
		t.Skip("takes long")
	}
	const size, count, bits = 1000, 100, 800_000 // the burst is a second's worth, of which a quarter fits the queue
	for _, link := range []hosts.Link{{Up: bits}, {Down: bits}} {
		_, h, conn := open(t, false)
		h.Set(link)
		begun, echoed := time.Now(), 0
		for range count {
			const headers = 28
			if _, err := conn.WriteToUDPAddrPort(make([]byte, size-headers), netip.AddrPortFrom(h.Addr(), 7)); err != nil {
				t.Fatal(err)
			}
		}
		for timeout := echoTimeout; ; echoed++ {
			if echoed >= count/4 {
				timeout = 100 * time.Millisecond
			}
			_ = conn.SetReadDeadline(time.Now().Add(timeout))
			if _, err := conn.Read(make([]byte, size)); err != nil {
				break
			}
			if took := time.Since(begun); float64(8*size*(echoed+1)) > bits*took.Seconds() {
				t.Fatalf("%+v: %d packets passed in %v, which exceeds the bandwidth", link, echoed+1, took)
			}
		}
		if echoed < count/4 || echoed == count {
			t.Errorf("%+v: %d of %d packets passed, want at least a quarter but not all", link, echoed, count)
		}
		got := h.Traffic()
		if least := int64(echoed * size); min(got.Sent, got.Received) < least || max(got.Sent, got.Received) > count*size {
			t.Errorf("%+v: counted %+v for %d packets of %d bytes", link, got, echoed, size)
		}
	}
}

func TestHost_RoundTrips(t *testing.T) {
	n, server, _ := open(t, false)
	far, err := n.Add()
	if err != nil {
		t.Fatal(err)
	}
	far.Set(hosts.Link{Delay: 20 * time.Millisecond})
	var listener net.Listener
	if err := server.Do(func() (err error) { listener, err = net.Listen("tcp", ":7"); return err }); err != nil {
		t.Fatal(err)
	}
	var wait sync.WaitGroup
	defer wait.Wait()
	defer listener.Close()
	wait.Go(func() {
		if conn, err := listener.Accept(); err == nil {
			_, _ = io.Copy(conn, conn)
			conn.Close()
		}
	})
	before := far.Traffic()
	err = far.Do(func() error {
		conn, err := net.Dial("tcp", netip.AddrPortFrom(server.Addr(), 7).String())
		if err != nil {
			return err
		}
		defer conn.Close()
		for i := 0; i < 3 && err == nil; i++ {
			if _, err = conn.Write([]byte{1}); err == nil {
				_, err = conn.Read(make([]byte, 1))
			}
		}
		return err
	})
	if got := far.Traffic().Since(before); err != nil || got.RoundTrips != 4 {
		t.Errorf("a handshake and three requests: got %+v, %v; want 4 round trips", got, err)
	}
}

// BenchmarkNetwork measures echoed packets, with 64 in flight.
func BenchmarkNetwork(b *testing.B) {
	_, h, conn := open(b, false)
	to, buf := netip.AddrPortFrom(h.Addr(), 7), make([]byte, 1400)
	const window = 64
	sent, received := 0, 0
	for received < b.N {
		for ; sent < b.N && sent < received+window; sent++ {
			if _, err := conn.WriteToUDPAddrPort(buf, to); err != nil {
				b.Fatal(err)
			}
		}
		_ = conn.SetReadDeadline(time.Now().Add(time.Second))
		if _, err := conn.Read(buf); err != nil {
			b.Fatalf("after %d of %d: %v", received, b.N, err)
		}
		received++
	}
	b.ReportMetric(2*float64(b.N)/b.Elapsed().Seconds(), "packets/s")
}
