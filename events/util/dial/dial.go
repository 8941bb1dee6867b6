// Package dial opens TCP connections to hosts whose names may be slow to resolve.
//
// A resolver waits 5 s for a dead DNS server before it tries the next, which is longer than most dials may take. So the
// look-up has a deadline of its own, and its last answer is used while DNS is slow or fails.
package dial

import (
	"context"
	"errors"
	"math/rand/v2"
	"net"
	"syscall"
	"time"
)

// headStart is how long an address of a host has to respond before the next one is dialed too.
const headStart = 300 * time.Millisecond

// TCP connects to addr, for a caller that does so only once. timeout does not include the look-up.
func TCP(ctx context.Context, addr string, timeout time.Duration) (net.Conn, error) {
	conn, _, err := new(Dialer).Dial(ctx, addr, timeout)
	return conn, err
}

// Dial connects to addr. Neither timeout nor the reported round trip includes the look-up.
func (d *Dialer) Dial(ctx context.Context, addr string, timeout time.Duration) (
	_ net.Conn, roundTrip time.Duration, _ error) {
	addrs, _, err := d.Resolve(ctx, addr)
	if err != nil {
		return nil, 0, &net.OpError{Op: "dial", Net: "tcp", Err: err}
	}
	if d.Shuffle {
		rand.Shuffle(len(addrs), func(i, j int) { addrs[i], addrs[j] = addrs[j], addrs[i] })
	}

	first := race(ctx, addrs, timeout)
	return first.conn, first.roundTrip, first.err
}

// attempt is the result of dialing one address.
type attempt struct {
	conn      net.Conn
	roundTrip time.Duration
	err       error
}

// race dials addrs in order, without waiting for slow ones. It returns the first success, or else a failure. Among
// failures it prefers "connection refused", because that error shows that the host is up.
func race(ctx context.Context, addrs []string, timeout time.Duration) (result attempt) {
	dialer := net.Dialer{}
	if timeout > 0 {
		dialer.Deadline = time.Now().Add(timeout)
	}

	// A short timeout is divided, so that every address gets its turn.
	delay := min(headStart, timeout/time.Duration(len(addrs)))

	try := func(ctx context.Context, i int) (attempt, error) {
		start := time.Now()
		conn, err := dialer.DialContext(ctx, "tcp", addrs[i])
		return attempt{conn, time.Since(start), err}, err
	}
	for a, err := range Staggered(ctx, len(addrs), delay, try, func(a attempt) { _ = a.conn.Close() }) {
		if err == nil {
			return a
		}
		if !errors.Is(result.err, syscall.ECONNREFUSED) {
			result = a
		}
	}
	return result
}
