package nodecmd

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"
	"time"

	"github.com/nats-io/nats.go"

	"dht/client"
	"dht/client/cli/internal/app"
	"dht/client/internal/transport"
	"dht/configs"
	"dht/configs/certs"
	"dht/configs/setup"
	"dht/events"
	"dht/events/util/sleep"
	"dht/nodes/placement"
)

// dht node --join is given only the address of a NATS server. This file finds the cluster behind that address, and
// builds a cluster file from what its nodes report.

// discoveredCluster describes the running cluster that a node is about to join.
type discoveredCluster struct {
	file      *configs.Config // an equivalent cluster file
	m         *placement.Map
	maps      []events.Cluster // m, then earlier maps that are still in use; nil if unknown
	localHost string           // this machine's address as the cluster sees it
}

// discover finds the cluster on the NATS server. Without --prefix it tries the default prefix. If no node answers
// there, it learns the prefix from the nodes' heartbeats.
func (j *joiner) discover(ctx context.Context) (r discoveredCluster, err error) {
	credentials := append(app.Credentials(), app.ClientCertificate())
	conn, err := client.DialContext(ctx, client.Options{Servers: []string{j.server}, NATS: credentials})
	if transport.IsTLSFailure(err) {
		return r, handshakeError(j.server, err)
	} else if err != nil {
		return r, err
	}
	defer conn.Close()

	r, err = j.queryCluster(ctx, conn, j.prefix)
	if !errors.Is(err, events.ErrUnreachable) || j.prefix != "" {
		return r, err
	}
	switch prefixes := discoverPrefixes(ctx, conn); len(prefixes) {
	case 0:
		return r, err
	case 1:
		return j.queryCluster(ctx, conn, prefixes[0])
	default:
		return r, fmt.Errorf("%w: several clusters share the NATS server: pass --prefix %s", events.ErrConfig,
			strings.Join(prefixes, ", or "))
	}
}

const (
	// firstJoinWait is how long a new node waits for its cluster. A Procfile starts all its lines at once, and foreman
	// stops them all if one exits.
	firstJoinWait    = 30 * time.Second
	discoverInterval = 250 * time.Millisecond
)

// awaitCluster repeats [joiner.discover] while the cluster is unreachable, as err says, for up to firstJoinWait.
func (j *joiner) awaitCluster(ctx context.Context, err error) (r discoveredCluster, _ error) {
	j.log.Info(fmt.Sprintf("waiting up to %v for the cluster", firstJoinWait), "server", client.Addresses(j.server))

	deadline := time.Now().Add(firstJoinWait)
	for errors.Is(err, events.ErrUnreachable) && time.Now().Before(deadline) {
		if sleep.For(ctx, discoverInterval) != nil {
			return r, events.ErrInterrupted
		}
		r, err = j.discover(ctx)
	}

	if errors.Is(err, events.ErrUnreachable) {
		err = app.WithAdvice(err, "start the cluster, or check that --join has the bus address of one of its nodes")
	}
	return r, err
}

// credentialsRequiredError explains how to join a cluster that requires certificates or a login.
func credentialsRequiredError(server string) error {
	return fmt.Errorf("%w: %s requires a login or a certificate: on the machine with the cluster's files, "+
		"run dht invite NODE, or dht init CLUSTER NODE=HOST to create this node's files; "+
		"for external NATS servers, set NATS_CA",
		events.ErrConfig, client.Addresses(server))
}

// handshakeError explains a failed TLS handshake with server. The result does not wrap err, because the server is not
// unreachable, and waiting for it would not help.
func handshakeError(server string, err error) error {
	untrusted, ok := errors.AsType[*tls.CertificateVerificationError](err)
	if ok && certs.IsNode(untrusted.UnverifiedCertificates) {
		return credentialsRequiredError(server)
	}
	return fmt.Errorf("%w: %s", events.ErrConfig, app.UserMessage(err))
}

// heartbeatWait is how long discoverPrefixes listens. It is longer than a node's heartbeat interval.
const heartbeatWait = 1500 * time.Millisecond

// discoverPrefixes returns the subject prefixes under which nodes send heartbeats.
func discoverPrefixes(ctx context.Context, conn *nats.Conn) (prefixes []string) {
	heartbeats, err := conn.SubscribeSync(events.NewSubjects("*").Beats())
	if err != nil {
		return nil
	}

	ctx, cancel := context.WithTimeout(ctx, heartbeatWait)
	defer cancel()
	for {
		heartbeat, err := heartbeats.NextMsgWithContext(ctx)
		if err != nil {
			return prefixes
		}
		prefix := events.PrefixOf(heartbeat.Subject)
		if placement.CheckName("prefix", prefix) == nil && !slices.Contains(prefixes, prefix) {
			prefixes = append(prefixes, prefix)
		}
	}
}

// queryCluster fetches the cluster's map and the addresses of its nodes.
func (j *joiner) queryCluster(ctx context.Context, conn *nats.Conn, prefix string) (r discoveredCluster, err error) {
	r.localHost, _, err = net.SplitHostPort(conn.LocalAddr())
	if err != nil {
		return r, fmt.Errorf("find this machine's address: %w", err)
	}
	r.localHost = setup.StableHost(r.localHost)

	c, err := client.Connect(client.Options{Conn: conn, Prefix: prefix, Timeout: j.timeout})
	if err != nil {
		return r, err
	}
	defer c.Close()

	nodes, m, err := app.StatusAndMap(ctx, c)
	if err != nil {
		return r, err
	}
	r.m = m

	// A joining node needs the earlier maps under which keys may still be stored. Take them from a node that has the
	// current map. Its Earlier is nil if it does not know them, and empty if there are none.
	for _, n := range nodes {
		if n.Info.Map == r.m.ID() && n.Info.Earlier != nil {
			r.maps = append([]events.Cluster{r.m.Cluster()}, n.Info.Earlier...)
		}
	}

	// Under fills in the map's nodes and rules, and the addresses that the nodes report.
	r.file = configs.Config{Name: r.m.Name(), Prefix: prefix}.Under(r.m.Cluster(), app.NodeAddresses(nodes))
	// Use the longest retention of history that any node reports.
	for _, n := range nodes {
		r.file.History = max(r.file.History, time.Duration(n.Info.History.KeepMS)*time.Millisecond)
	}

	// If no node has a NATS server of its own, the cluster uses the external one that --join names.
	if len(r.file.Servers()) == 0 {
		r.file.NATS = []string{j.server}
	} else if conn.TLSRequired() {
		// Without its own files this node would be unprotected. A cluster with users always has TLS. AuthRequired shows
		// nothing, because a server that checks the owners of connections sets it too.
		return r, credentialsRequiredError(j.server)
	}
	return r, nil
}
