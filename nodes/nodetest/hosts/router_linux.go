package hosts

import (
	"math/rand/v2"
	"net/netip"
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

// The router carries each packet from its sender's device, through the sender's up pipe and the receiver's down pipe,
// to the receiver's device. The pipes add the delay and the bandwidth limits of a [Link].

const (
	largest = 64 << 10 // bytes of a packet
	// maxQueued packets may be in transit in one direction of a link. Further ones are dropped.
	maxQueued = 16 << 10
	// maxBacklog is how long a packet may wait for a link with limited bandwidth.
	maxBacklog = 250 * time.Millisecond

	protocolTCP      = 6
	flagSYN, flagACK = 0x02, 0x10
)

// packet is an IP packet in transit.
type packet struct {
	bytes []byte
	due   time.Time
	trip  int64 // the round trip that the packet begins or completes for the link's host; 0 if none
}

// pipe is one direction of a link.
type pipe struct {
	queue chan packet
	mu    sync.Mutex
	free  time.Time // when the queued packets will have been transmitted
}

// counters hold the [Traffic] of a host.
//
// To count round trips, each packet with data carries a number: one more than the trips that its sender has completed.
// That trip has begun when the packet passes the router. The next packet with data for the host counts as the reply,
// and completes the trip.
type counters struct {
	sent, received atomic.Int64
	// begun is the last round trip whose request has passed the router. completed is the last whose reply has arrived.
	begun, completed atomic.Int64
}

// push queues a packet, or drops it if the pipe is full. A bitsPerSecond of 0 means unlimited bandwidth.
func (p *pipe) push(next packet, bitsPerSecond int, delay time.Duration) {
	p.mu.Lock()
	defer p.mu.Unlock()
	now := time.Now()
	if bitsPerSecond == 0 || p.free.Before(now) {
		p.free = now
	}
	if p.free.Sub(now) > maxBacklog {
		return
	}
	if bitsPerSecond > 0 {
		p.free = p.free.Add(time.Duration(8*len(next.bytes)) * time.Second / time.Duration(bitsPerSecond))
	}
	next.due = p.free.Add(delay)
	select {
	case p.queue <- next:
	default:
	}
}

// drain passes each packet to f when it is due, until done is closed.
func (p *pipe) drain(done <-chan struct{}, f func(packet)) {
	for {
		select {
		case next := <-p.queue:
			if !sleepUntil(next.due, done) {
				return
			}
			f(next)
		case <-done:
			return
		}
	}
}

// sleepUntil returns false if done is closed first.
func sleepUntil(due time.Time, done <-chan struct{}) bool {
	left := time.Until(due)
	if left <= 0 {
		return true
	}
	select {
	case <-time.After(left):
		return true
	case <-done:
		return false
	}
}

// route carries the packets of a host, in order, until the network is closed.
func (n *Network) route(h *Host, draw *rand.Rand) {
	var wait sync.WaitGroup
	defer wait.Wait()
	wait.Go(func() { h.up.drain(n.done, func(p packet) { n.forward(h, p, draw) }) })
	wait.Go(func() { h.down.drain(n.done, h.receive) })
	buffer := make([]byte, largest)
	for {
		size, err := h.device.Read(buffer)
		if err != nil {
			return
		}
		p := packet{bytes: slices.Clone(buffer[:size])}
		link := h.link.Load()
		// The kernel sends multicast packets by itself, to look for IPv6 routers. They do not count as traffic.
		if !destination(p.bytes).IsMulticast() {
			h.traffic.sent.Add(int64(size))
		}
		if carriesData(p.bytes) {
			p.trip = h.traffic.completed.Load() + 1
		}
		h.up.push(p, link.Up, link.Delay)
	}
}

// forward passes a packet to the host that has its destination address, if there is one and the links allow it.
func (n *Network) forward(from *Host, p packet, draw *rand.Rand) {
	n.mu.RLock()
	to := n.at[destination(p.bytes)]
	n.mu.RUnlock()
	if to == nil {
		return
	}

	a := from.link.Load()
	b := to.link.Load()
	// Hosts on different sides of a partition cannot reach each other. A host on side 0 reaches all sides.
	apart := a.Side != b.Side && a.Side != 0 && b.Side != 0
	firewalled := b.DialsOnly && opensConnection(p.bytes)
	if apart || firewalled || draw.Float64() < a.Loss || draw.Float64() < b.Loss {
		return
	}

	// Count round trips; see [counters]. The packet begins a trip of its sender. It is then renumbered, because it also
	// completes the last trip that its receiver has begun.
	if p.trip > 0 {
		raiseTo(&from.traffic.begun, p.trip)
		p.trip = to.traffic.begun.Load()
	}
	if b.Down > 0 {
		to.down.push(p, b.Down, 0)
	} else {
		to.receive(p)
	}
}

// receive hands a packet to the host's kernel.
func (h *Host) receive(p packet) {
	h.traffic.received.Add(int64(len(p.bytes)))
	raiseTo(&h.traffic.completed, p.trip)
	_, _ = h.device.Write(p.bytes) // a failed write is a lost packet
}

// Traffic returns the totals since the host was added.
func (h *Host) Traffic() Traffic {
	return Traffic{h.traffic.sent.Load(), h.traffic.received.Load(), h.traffic.completed.Load()}
}

// raiseTo sets counter to value if that is higher.
func raiseTo(counter *atomic.Int64, value int64) {
	for old := counter.Load(); old < value && !counter.CompareAndSwap(old, value); {
		old = counter.Load()
	}
}

// destination returns the destination address of an IP packet.
func destination(bytes []byte) (addr netip.Addr) {
	switch {
	case len(bytes) >= 20 && bytes[0]>>4 == 4:
		addr, _ = netip.AddrFromSlice(bytes[16:20])
	case len(bytes) >= 40 && bytes[0]>>4 == 6:
		addr, _ = netip.AddrFromSlice(bytes[24:40])
	}
	return addr
}

// segment returns the flags and the payload size of an IP packet that holds a TCP segment.
func segment(packet []byte) (flags byte, payload int, ok bool) {
	const minHeader, offsetAt, flagsAt = 20, 12, 13
	if len(packet) < 2*minHeader {
		return 0, 0, false
	}

	// Read the protocol, and where the TCP header starts. IPv4 and TCP give their header lengths in words of 4 bytes.
	// An IPv6 header has 40 bytes.
	protocol := packet[9]
	start := int(packet[0]&0x0f) * 4
	if packet[0]>>4 == 6 {
		protocol = packet[6]
		start = 40
	}
	if protocol != protocolTCP || len(packet) < start+minHeader {
		return 0, 0, false
	}
	return packet[start+flagsAt], len(packet) - start - int(packet[start+offsetAt]>>4)*4, true
}

// opensConnection reports whether an IP packet is a TCP SYN without ACK.
func opensConnection(packet []byte) bool {
	flags, _, ok := segment(packet)
	return ok && flags&(flagSYN|flagACK) == flagSYN
}

// carriesData reports whether an IP packet is a TCP segment with data or SYN.
func carriesData(packet []byte) bool {
	flags, payload, ok := segment(packet)
	return ok && (payload > 0 || flags&flagSYN != 0)
}
