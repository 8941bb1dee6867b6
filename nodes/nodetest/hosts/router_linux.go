package hosts

import (
	"math/rand/v2"
	"net/netip"
	"slices"
	"sync"
	"time"
)

const (
	largest = 64 << 10 // bytes of a packet
	// maxQueued packets of a host are on their way, as in a router's buffer: the next ones are lost.
	maxQueued = 16 << 10
)

// packet is on its way.
type packet struct {
	bytes []byte
	due   time.Time
}

// route passes on what a host sends, in that order, until its device is closed.
func (n *Network) route(from *Host, draw *rand.Rand) {
	queue := make(chan packet, maxQueued)
	var wait sync.WaitGroup
	defer wait.Wait()
	defer close(queue)
	wait.Go(func() {
		for p := range queue {
			if n.until(p.due) {
				n.deliver(from, p.bytes, draw)
			}
		}
	})
	room := make([]byte, largest)
	for {
		size, err := from.device.Read(room)
		if err != nil {
			return
		}
		select {
		case queue <- packet{slices.Clone(room[:size]), time.Now().Add(from.link.Load().Delay)}:
		default:
		}
	}
}

// until waits, and reports whether the network still goes on.
func (n *Network) until(due time.Time) bool {
	left := time.Until(due)
	if left <= 0 {
		return true
	}
	select {
	case <-time.After(left):
		return true
	case <-n.done:
		return false
	}
}

// deliver hands a packet to the host that has its destination address, if any, and if the links let it pass.
func (n *Network) deliver(from *Host, bytes []byte, draw *rand.Rand) {
	n.mu.RLock()
	to := n.at[destination(bytes)]
	n.mu.RUnlock()
	if to == nil {
		return
	}
	a, b := from.link.Load(), to.link.Load()
	apart := a.Side != b.Side && a.Side != 0 && b.Side != 0
	if apart || b.DialsOnly && opensConnection(bytes) || draw.Float64() < a.Loss || draw.Float64() < b.Loss {
		return
	}
	_, _ = to.device.Write(bytes) // who does not take it now has lost it
}

// destination is that of an IP packet.
func destination(bytes []byte) (addr netip.Addr) {
	switch {
	case len(bytes) >= 20 && bytes[0]>>4 == 4:
		addr, _ = netip.AddrFromSlice(bytes[16:20])
	case len(bytes) >= 40 && bytes[0]>>4 == 6:
		addr, _ = netip.AddrFromSlice(bytes[24:40])
	}
	return addr
}

// opensConnection reports whether an IP packet is a TCP SYN without ACK.
func opensConnection(packet []byte) bool {
	const tcp, flagsAt, syn, ack = 6, 13, 0x02, 0x10
	protocol, header := packet[9], int(packet[0]&0x0f)*4
	if packet[0]>>4 == 6 {
		protocol, header = packet[6], 40
	}
	return protocol == tcp && len(packet) > header+flagsAt && packet[header+flagsAt]&(syn|ack) == syn
}
