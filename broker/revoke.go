package broker

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/nats-io/nats-server/v2/server"

	"dht/events/util/chans"
)

// DisconnectServers cuts off other NATS servers after a key was revoked. A route is a connection between two servers.
//
// It closes the routes whose certificate has none of the keys in keep. A key is the SHA-256 hash of a
// SubjectPublicKeyInfo, in hexadecimal. It also closes all leaf connections, whose certificates the server does not
// reveal. Leaves redial at once, and [Options.Nodes] decides which may connect again.
//
// Routes and leaves that are still connecting get the same treatment as soon as they are established.
func (b *Broker) DisconnectServers(keep []string) error { return b.watcher.sweeper.begin(keep) }

// After a revocation, a sweeper polls quickly for about a minute. By then, a pending connection has normally been
// established or has timed out.
const (
	quickSweepInterval = 20 * time.Millisecond
	quickSweeps        = 3000
)

// sweeper implements [Broker.DisconnectServers].
//
// The server lists a route or leaf only after the greetings that follow the TLS handshake, so one sweep misses those
// that are in between. Connection IDs are assigned in order before the handshake. The sweeper therefore notes the
// current ID, and checks every older connection when it appears.
type sweeper struct {
	broker *Broker
	begun  chan struct{}

	mu      sync.Mutex // guards what follows
	keep    server.PinnedCertSet
	before  uint64   // connections with a lower ID may have been verified before the revocation
	checked []uint64 // the routes among them that were checked against keep
}

// begin starts a revocation that spares the keys in keep. It sweeps once, and wakes [sweeper.run] for the later sweeps.
func (s *sweeper) begin(keep []string) error {
	s.mu.Lock()
	defer s.mu.Unlock()

	id, err := nextConnectionID(s.broker.server)
	if err != nil {
		return fmt.Errorf("connect to the embedded nats server: %w", err)
	}

	s.before = id
	s.checked = nil
	s.keep = server.PinnedCertSet{}
	for _, key := range keep {
		s.keep[key] = struct{}{}
	}

	chans.Signal(s.begun)
	return s.sweep()
}

// run repeats the sweep until ctx is done. It is idle until the first call of begin. After the quick sweeps it sweeps
// at each multiple of slowInterval, when the node wakes up anyway.
func (s *sweeper) run(ctx context.Context, slowInterval time.Duration) {
	var due <-chan time.Time
	for sweeps := 0; ; sweeps++ {
		select {
		case <-ctx.Done():
			return
		case <-s.begun:
			sweeps = 0
		case <-due:
		}

		s.mu.Lock()
		_ = s.sweep() // the next sweep retries
		s.mu.Unlock()

		if sweeps < quickSweeps {
			due = time.After(quickSweepInterval)
		} else {
			due = time.After(time.Until(time.Now().Truncate(slowInterval).Add(slowInterval))) // shares the node's wakeups
		}
	}
}

// sweep checks the old connections that have appeared since the last sweep. mu must be held.
func (s *sweeper) sweep() error {
	return errors.Join(s.broker.disconnectLeaves(s.before), s.sweepRoutes())
}

func (s *sweeper) sweepRoutes() error {
	routes, err := s.broker.server.Routez(nil)
	if err != nil {
		return err
	}

	var unchecked []uint64
	for _, route := range routes.Routes {
		if route.Rid < s.before && !slices.Contains(s.checked, route.Rid) {
			unchecked = append(unchecked, route.Rid)
		}
	}

	if len(unchecked) == 0 {
		return nil
	}

	// The server has no call that closes a route. But when its pinned keys change, it closes the routes whose key is
	// not pinned. So pin the keys to keep, and unpin them at once, so that new connections are not limited to them.
	pin := func(set server.PinnedCertSet) error {
		return s.broker.change(func(o *server.Options) { o.Cluster.TLSPinnedCerts = set })
	}
	if err := errors.Join(pin(s.keep), pin(nil)); err != nil {
		return err
	}
	s.checked = append(s.checked, unchecked...)
	return nil
}

// nextConnectionID returns an ID above those of all existing connections. It opens a new connection, and reads that
// connection's ID from the server's greeting.
func nextConnectionID(s *server.Server) (uint64, error) {
	conn, err := s.InProcessConn()
	if err != nil {
		return 0, err
	}
	defer conn.Close()
	_ = conn.SetDeadline(time.Now().Add(inProcessTimeout)) // the read reports a closed connection
	greeting, err := bufio.NewReader(conn).ReadString('\n')
	if err != nil {
		return 0, err
	}
	var info server.Info
	err = json.Unmarshal([]byte(strings.TrimPrefix(greeting, "INFO")), &info)
	return info.CID, err
}
