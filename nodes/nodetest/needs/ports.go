package needs

import (
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"testing"
)

// Addr returns a free loopback address that is reserved until the test ends.
func Addr(tb testing.TB) string {
	tb.Helper()
	return loopback(Ports(tb, 1))
}

// Ports returns the first of n consecutive free ports. They are reserved until the test ends, so a node can start or
// restart on them later. They lie below the ephemeral range. Other tests, including those in other processes, skip them
// because this test holds the UDP ports with the same numbers.
func Ports(tb testing.TB, n int) (first int) {
	tb.Helper()
	const lowest, many, tries = 10_000, 20_000, 1000
	for range tries {
		first = lowest + rand.IntN(many)
		locks := lockPorts(first, n)
		release := func() {
			for _, lock := range locks {
				_ = lock.Close()
			}
		}
		if len(locks) == n {
			tb.Cleanup(release)
			return first
		}
		release()
	}
	tb.Fatalf("found no %d free ports in a row", n)
	return 0
}

// JoinPorts reserves the ports among which dht node --join chooses, until the result is closed. Such a node takes the
// first free ones after the defaults, so it could otherwise take those of another test's node that is restarting.
// JoinPorts waits for any other test that has them, in any process.
func JoinPorts(t T) io.Closer {
	var lock net.PacketConn
	var err error
	Poll(10*Patience, func() bool { // several tests may be ahead of this one
		lock, err = net.ListenPacket("udp", loopback(4222))
		return err == nil
	})
	if err != nil {
		t.Fatal("reserve the ports of joining nodes:", err)
	}
	return lock
}

// lockPorts reserves up to n ports, and stops at the first one that is in use.
func lockPorts(first, n int) (locks []io.Closer) {
	for port := first; port < first+n; port++ {
		lock, err := net.ListenPacket("udp", loopback(port))
		if err != nil {
			break
		}
		if !isFree(port) {
			_ = lock.Close()
			break
		}
		locks = append(locks, lock)
	}
	return locks
}

func loopback(port int) string { return fmt.Sprint("127.0.0.1:", port) }
