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

// open makes a network with a host on it that echoes what it gets, and a socket on this machine.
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
	there := listen(t, h, 7)
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		for room := make([]byte, 1500); ; {
			size, from, err := there.ReadFromUDPAddrPort(room)
			if err != nil {
				return
			}
			_, _ = there.WriteToUDPAddrPort(room[:size], from)
		}
	}()
	here, err := net.ListenUDP("udp", nil)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := errors.Join(here.Close(), there.Close(), n.Close()); err != nil {
			t.Error(err)
		}
		<-ended
	})
	return n, h, here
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

// echoes counts those that come back in time, of so many packets that are sent one after the other.
func echoes(t *testing.T, conn *net.UDPConn, to netip.Addr, count int, within time.Duration) (came int) {
	t.Helper()
	for i := range count {
		if _, err := conn.WriteToUDPAddrPort([]byte{byte(i)}, netip.AddrPortFrom(to, 7)); err != nil {
			t.Fatal(err)
		}
		_ = conn.SetReadDeadline(time.Now().Add(within))
		if _, err := conn.Read(make([]byte, 1)); err == nil {
			came++
		}
	}
	return came
}

const usual = 5 * time.Second // for an echo, on a busy machine

func TestNetwork(t *testing.T) {
	if testing.Short() {
		t.Skip("takes long")
	}
	for _, family := range []string{"IPv4", "IPv6"} {
		t.Run(family, func(t *testing.T) {
			_, h, conn := open(t, family == "IPv6")
			if came := echoes(t, conn, h.Addr(), 10, usual); came != 10 {
				t.Errorf("%d of 10 packets came back", came)
			}
			h.Set(hosts.Link{Loss: 1})
			if came := echoes(t, conn, h.Addr(), 1, 50*time.Millisecond); came != 0 {
				t.Error("a host that is cut off is reached")
			}
			h.Set(hosts.Link{Delay: 100 * time.Millisecond})
			begun := time.Now()
			if came := echoes(t, conn, h.Addr(), 1, usual); came != 1 || time.Since(begun) < 100*time.Millisecond {
				t.Errorf("%d packets came back over a slow link, after %v", came, time.Since(begun))
			}
			h.Set(hosts.Link{Loss: 0.5})
			if came := echoes(t, conn, h.Addr(), 100, 20*time.Millisecond); came < 5 || came > 50 {
				t.Errorf("%d of 100 packets came back, of which half are lost on each way", came)
			}
			h.Set(hosts.Link{})
			old := h.Addr()
			if err := h.Move(); err != nil {
				t.Fatal(err)
			}
			if came := echoes(t, conn, old, 1, 50*time.Millisecond); came != 0 {
				t.Error("it is still reached at its old address")
			}
			if came := echoes(t, conn, h.Addr(), 1, usual); came != 1 {
				t.Error("it is not reached at its new address")
			}
		})
	}
}

func TestNetwork_Partition(t *testing.T) {
	n, h, here := open(t, false)
	other, err := n.Add()
	if err != nil {
		t.Fatal(err)
	}
	conn := listen(t, other, 0)
	defer conn.Close()
	h.Set(hosts.Link{Side: 1})
	for side, want := range []int{1, 1, 0} {
		other.Set(hosts.Link{Side: side})
		within := usual
		if want == 0 {
			within = 50 * time.Millisecond
		}
		if came := echoes(t, conn, h.Addr(), 1, within); came != want {
			t.Errorf("from side %d to side 1: %d packets came back, not %d", side, came, want)
		}
	}
	if came := echoes(t, here, h.Addr(), 1, usual); came != 1 {
		t.Error("this machine does not reach it")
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
		for within := usual; ; echoed++ {
			if echoed >= count/4 {
				within = 100 * time.Millisecond
			}
			_ = conn.SetReadDeadline(time.Now().Add(within))
			if _, err := conn.Read(make([]byte, size)); err != nil {
				break
			}
			if took := time.Since(begun); float64(8*size*(echoed+1)) > bits*took.Seconds() {
				t.Fatalf("%+v: %d packets passed in %v", link, echoed+1, took)
			}
		}
		if echoed < count/4 || echoed == count {
			t.Errorf("%+v: %d of %d packets passed", link, echoed, count)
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
		t.Errorf("a handshake and three requests: %+v, %v", got, err)
	}
}

// BenchmarkNetwork sends packets there and back, 64 at a time.
func BenchmarkNetwork(b *testing.B) {
	_, h, conn := open(b, false)
	to, room := netip.AddrPortFrom(h.Addr(), 7), make([]byte, 1400)
	const window = 64
	sent, came := 0, 0
	for came < b.N {
		for ; sent < b.N && sent < came+window; sent++ {
			if _, err := conn.WriteToUDPAddrPort(room, to); err != nil {
				b.Fatal(err)
			}
		}
		_ = conn.SetReadDeadline(time.Now().Add(time.Second))
		if _, err := conn.Read(room); err != nil {
			b.Fatalf("after %d of %d: %v", came, b.N, err)
		}
		came++
	}
	b.ReportMetric(2*float64(b.N)/b.Elapsed().Seconds(), "packets/s")
}
