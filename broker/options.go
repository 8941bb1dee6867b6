package broker

import (
	"cmp"
	"crypto/tls"
	"fmt"
	"log/slog"
	"net"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/nats-io/nats-server/v2/server"
)

// Options say where a server listens and whom it joins.
type Options struct {
	Name      string        // unique among joined servers; a server whose name is taken is kept out
	Cluster   string        // joined servers share it; empty: the server stands alone
	Listen    string        // host:port for clients; port 0 picks a free one; empty: only this process reaches it
	Advertise string        // the host that clients and other servers dial; empty: where it listens
	Route     string        // host:port for other servers; empty: a free port of this machine
	Routes    []string      // host:port of other servers, up or not: all of them, for gossiped routes are not retried
	Hub       string        // host:port for leaves, by WebSocket behind ws://; empty: there are none
	Hubs      []string      // of other servers: this one is a leaf, and dials one of them after the other
	Storage   Storage       // of JetStream; without a folder there is none
	PollEvery time.Duration // how often it looks for slow consumers, while little waits for clients; 0: each second
	Logger    *slog.Logger

	TLS   *tls.Config // for clients; nil: in plain
	Nodes *tls.Config // for both ends of routes and leaf connections; must verify the peer; nil: in plain
	// Authenticate returns what a client may do, or why it may not connect. nil: everybody may do everything.
	Authenticate func(Credentials) (Permissions, error)
	// Alive reports whether a server whose route has fallen silent is known to be running, so that the route is
	// probably busy with a long message. It is then kept for 30 s instead of 6 s. nil: never.
	Alive func(server string) bool
}

// Storage is where JetStream keeps its files.
type Storage struct {
	Folder string
	Sync   bool // each write before it is acknowledged; by default all of them every two minutes
}

const (
	// More pings would wake both ends, and a phone's radio, more often.
	routePing    = 3 * time.Second
	routeRetries = 1 << 30 // for ever: otherwise a healed partition stays cut
	// slowWrites is how long what waits for somebody may take to leave, where a write that has begun cannot be done in
	// parts: over TLS one that was cut off ends the connection. 64 MB want 2 MB/s.
	slowWrites = 30 * time.Second
	// serverWrites is the same between servers. It lets three values of 1 MB pass a link of 500 kbit/s.
	serverWrites = time.Minute
	// Clients that are idle must not take the process's last files, which the journal
	// and whoever asks for its health want, too.
	maxClients   = 64 << 10
	leastClients = 8
	filesShare   = 8 // one in so many of the process's files may be a client's
	// leafDials is how soon a leaf dials another hub when its own is gone.
	leafDials = 250 * time.Millisecond
	// leafDialTimeout allows for a radio that has to wake up, or for a lost first packet.
	leafDialTimeout = 2 * time.Second
)

// clientsOf is how many clients there may be in a process of so many files.
func clientsOf(files uint64) int {
	return int(min(maxClients, max(leastClients, files/filesShare)))
}

func (o Options) server() (*server.Options, error) {
	opts := &server.Options{
		ServerName: o.Name,
		DontListen: o.Listen == "",
		NoSigs:     true, // otherwise it takes SIGINT and exits the process
		MaxPending: maxPending,
		// A slow reader stays while it takes anything; by default it is closed that
		// does not take all that waits in time.
		WriteDeadline: stillFor,
		WriteTimeout:  server.WriteTimeoutPolicyRetry,
		MaxConn:       clientsOf(files()),
		JetStream:     o.Storage.Folder != "",
		StoreDir:      o.Storage.Folder,
		SyncAlways:    o.Storage.Sync,
		// With a system account, every server sends every other the statistics of all its routes, every 10 s.
		NoSystemAccount: o.Storage.Folder == "",
		TLSConfig:       o.TLS,
		TLSTimeout:      clientTLSWithin,
		AuthTimeout:     clientTLSWithin + 2, // counts from the same moment
	}
	var err error
	if opts.Host, opts.Port, err = splitAddr(cmp.Or(o.Listen, "127.0.0.1:0")); err != nil {
		return nil, fmt.Errorf("listen address of nats server %s: %w", o.Name, err)
	}
	opts.ClientAdvertise = o.advertised(opts.Host, opts.Port)
	if o.TLS != nil {
		opts.WriteDeadline = slowWrites
	}
	if err := o.setLeaves(opts); err != nil {
		return nil, err
	}
	if o.Cluster != "" {
		err = o.setRoutes(opts)
	}
	return opts, err
}

const (
	// tlsWithin is how many seconds a handshake of nodes may take: over a slow network, on a phone, more than the
	// usual two.
	tlsWithin = 10
	// clientTLSWithin is the same for clients. It is shorter: whoever has not authenticated takes a connection from
	// others. At 400 ms it allows for two lost packets in a row.
	clientTLSWithin = 5
)

// advertised is what others dial instead of the address of a listener; empty where that itself is right.
func (o Options) advertised(host string, port int) string {
	if ip := net.ParseIP(host); o.Advertise == "" || port <= 0 || ip != nil && ip.IsLoopback() {
		return ""
	}
	return net.JoinHostPort(o.Advertise, strconv.Itoa(port))
}

// dials returns how many other servers the server dials at once when it starts.
func (o Options) dials(opts *server.Options) int {
	if o.Cluster == "" {
		return min(len(o.Hubs), 1)
	}
	isOwn := func(route string) bool { return route == o.Route || route == opts.Cluster.Advertise }
	return len(slices.DeleteFunc(slices.Clone(o.Routes), isOwn))
}

// setRoutes joins other servers. One that listens for no routes does not join others either.
func (o Options) setRoutes(opts *server.Options) (err error) {
	opts.Cluster = server.ClusterOpts{
		Name:           o.Cluster,
		ConnectRetries: routeRetries,
		ConnectBackoff: true,
		PoolSize:       -1, // one connection: of three only one would carry anything, and that may come last
		PingInterval:   routePing,
		MaxPingsOut:    patientPings,
		WriteDeadline:  serverWrites,
		TLSConfig:      o.Nodes,
		TLSTimeout:     tlsWithin,
	}
	if opts.Cluster.Host, opts.Cluster.Port, err = splitAddr(cmp.Or(o.Route, "127.0.0.1:0")); err != nil {
		return fmt.Errorf("route address of nats server %s: %w", o.Name, err)
	}
	opts.Cluster.Advertise = o.advertised(opts.Cluster.Host, opts.Cluster.Port)
	for _, r := range o.Routes {
		opts.Routes = append(opts.Routes, &url.URL{Scheme: "nats-route", Host: r})
	}
	return nil
}

// noPage is where a page comes from that may open a WebSocket: there is none. By default any page may that a browser on
// this machine, or near it, shows.
const noPage = "https://no-page.invalid"

// setLeaves lets leaves join, or makes the server one.
func (o Options) setLeaves(opts *server.Options) (err error) {
	opts.LeafNode.WriteDeadline, opts.LeafNode.AuthTimeout = serverWrites, tlsWithin+1
	if len(o.Hubs) > 0 {
		opts.LeafNode.ReconnectInterval = leafDials
		// The server writes to these options during handshakes, and the first reload reads them without a lock. So
		// dialing is off until that reload, by which Open turns it on.
		opts.LeafNode.Remotes = []*server.RemoteLeafOpts{{URLs: o.hubs(), TLS: o.Nodes != nil, TLSConfig: o.Nodes,
			TLSTimeout: tlsWithin, DialTimeout: leafDialTimeout, FirstInfoTimeout: tlsWithin * time.Second,
			Disabled: true}}
	}
	if o.Hub == "" {
		return nil
	}
	addr, overWebSocket := strings.CutPrefix(o.Hub, "ws://")
	host, port, err := splitAddr(addr)
	switch {
	case err != nil:
		return fmt.Errorf("hub address of nats server %s: %w", o.Name, err)
	case overWebSocket:
		opts.Websocket = server.WebsocketOpts{Host: host, Port: port, Advertise: o.advertised(host, port),
			NoTLS: o.Nodes == nil, TLSConfig: o.Nodes, AllowedOrigins: []string{noPage}}
		// Leaves come by it only where there is an address for them, too.
		opts.LeafNode.Host, opts.LeafNode.Port = "127.0.0.1", server.RANDOM_PORT
	default:
		opts.LeafNode.Host, opts.LeafNode.Port, opts.LeafNode.Advertise = host, port, o.advertised(host, port)
	}
	opts.LeafNode.TLSConfig, opts.LeafNode.TLSTimeout = o.Nodes, tlsWithin
	return nil
}

// hubs are the addresses that a leaf dials: all by the path of the first, for the server takes no other.
func (o Options) hubs() (list []*url.URL) {
	_, overWebSocket := strings.CutPrefix(o.Hubs[0], "ws://")
	for _, hub := range o.Hubs {
		addr, alike := strings.CutPrefix(hub, "ws://")
		scheme := "nats-leaf"
		if overWebSocket {
			scheme = "ws"
			if o.Nodes != nil {
				scheme = "wss"
			}
		}
		if alike == overWebSocket {
			list = append(list, &url.URL{Scheme: scheme, Host: addr})
		}
	}
	return list
}

// splitAddr takes host:port apart; nats-server's word for any free port is -1.
func splitAddr(addr string) (host string, port int, err error) {
	host, text, err := net.SplitHostPort(addr)
	if err != nil {
		return "", 0, err
	}
	if port, err = strconv.Atoi(text); err != nil || port < 0 || port > 65535 {
		return "", 0, fmt.Errorf("port %q of %s is not 0 to 65535", text, addr)
	}
	if port == 0 {
		port = server.RANDOM_PORT
	}
	return host, port, nil
}
