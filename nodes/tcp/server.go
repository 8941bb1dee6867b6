package tcp

import (
	"context"
	"crypto/tls"
	"errors"
	"log/slog"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"dht/events"
	"dht/nodes"
	"dht/nodes/access"
	"dht/nodes/coordinator"
)

// Options make a server. The zero value of each field has a meaning.
type Options struct {
	// Peers is where the other nodes listen, by name, as far as that is known beforehand: a
	// node that joins later says so itself.
	Peers map[string]string
	// FallbackPeer asks the node of that name by another way, as long as no address of it is
	// known. nil: such nodes cannot be asked.
	FallbackPeer func(name string) Peer

	// Channels bring what clients publish to the other nodes. nil: where there are others, nobody can publish.
	Channels Channels

	// Proposer run the writes that this node coordinates. nil: the server's own, where no other
	// way leads to the node.
	Proposer *coordinator.Proposer

	TLS   *tls.Config   // for who connects; nodes show their certificate; nil: in plain
	Dial  *tls.Config   // to other nodes; nil: in plain
	Users *access.Users // nil: everybody may do everything

	Timeout       time.Duration // how long a peer may take to answer; 0: 2 s
	MaxConns      int           // connections at once; 0: 10,000
	ClientTimeout time.Duration // how long a client may take to send one command, or to take its replies; 0: 30 s
	// Meet the peers at once, and exchange beats with them all the time: without a bus
	// nobody hears of the others otherwise.
	Meet       bool
	AllowFlush bool // FLUSHDB deletes every key; otherwise it is refused
	// OwnView lets KEYS, SCAN, DBSIZE, RANDOMKEY and FLUSHDB mean the keys of this node, until a client says otherwise.
	OwnView bool
	Logger  *slog.Logger // nil: nowhere
}

func (o Options) withDefaults() Options {
	if o.Timeout <= 0 {
		o.Timeout = 2 * time.Second
	}
	if o.MaxConns <= 0 {
		o.MaxConns = 10_000
	}
	if n, ok := descriptors(); ok {
		o.MaxConns = min(o.MaxConns, clientsOf(n))
	}
	if o.ClientTimeout <= 0 {
		o.ClientTimeout = 30 * time.Second
	}
	if o.Logger == nil {
		o.Logger = slog.New(slog.DiscardHandler)
	}
	return o
}

// keptBack is how many descriptors clients never get, where there are enough: they
// are for the journal, for other nodes and for whoever asks how the node is. So is a
// quarter of all, for clients of the bus and of HTTP.
const keptBack = 64

// clientsOf is how many of so many descriptors clients may have.
func clientsOf(descriptors uint64) int {
	return int(min(descriptors-min(descriptors/2, keptBack+descriptors/4), 1<<20))
}

// Server answers for one node on TCP.
type Server struct {
	Options
	pending  sync.Pool // of *pending, answered
	listener net.Listener
	node     *nodes.Node
	run      events.Version // of this process
	rooms    *memoryLimits
	ctx      context.Context // ends when nothing is waited for any more

	coordinator *coordinator.Coordinator

	commands      map[string]*command
	scripts       *scripts
	turns         groupCommit
	stats         stats
	monitors      monitors
	subscriptions subscriptions
	fed           atomic.Int64 // bytes that wait in all feeds
	turn          int          // of the lost peers, whose it is to be tried; for follow only
	failed        chan error
	lost          chan struct{}                                      // holds a token when a connection to a peer has ended
	repeated      struct{ refused, full, browser, otherType seldom } // what the log says once in a while

	stop     context.CancelFunc
	stopping chan struct{}
	wait     sync.WaitGroup // for accept, follow, the links and the monitors
	served   sync.WaitGroup // for the sessions
	closed   sync.Once

	mu       sync.Mutex // guards what follows
	sessions map[*session]struct{}
	draining bool
	lastID   int64

	peersMu sync.Mutex // guards what follows
	peers   map[string]*peer
	said    map[string]advertisedAddr // of nodes that began a connection
}

// stats counts what INFO reports.
type stats struct {
	accepted atomic.Int64
}

// New makes a server that answers for node on listener, which it closes. Connections
// wait until [Server.Serve].
func New(listener net.Listener, node *nodes.Node, o Options) *Server {
	s := &Server{Options: o.withDefaults(), listener: listener, node: node, run: node.Info().ID, rooms: newRooms(),
		commands: commands(), failed: make(chan error, 1), lost: make(chan struct{}, 1), stopping: make(chan struct{}),
		sessions: map[*session]struct{}{}, peers: map[string]*peer{}, said: map[string]advertisedAddr{}}
	s.subscriptions.channels, s.scripts = o.Channels, newScripts(s.Timeout)
	s.turns.queues = map[string]*turnQueue{}
	s.ctx, s.stop = context.WithCancel(context.Background())
	s.coordinator = coordinator.New(coordinator.Options{Context: s.ctx, Node: node, Proposer: s.Proposer, Peer: s.Peer,
		Patience: s.ClientTimeout, Timeout: s.Timeout})
	return s
}

// Coordinator brings requests to their ends, for whoever else listens for this node.
func (s *Server) Coordinator() *coordinator.Coordinator { return s.coordinator }

// Addr is where the server listens.
func (s *Server) Addr() net.Addr { return s.listener.Addr() }

// Serve answers from now on, until Close, and returns at once.
func (s *Server) Serve() {
	s.wait.Go(s.accept)
	s.wait.Go(s.follow)
}

func (s *Server) accept() {
	for pause := time.Millisecond; ; {
		conn, err := s.listener.Accept()
		if errors.Is(err, net.ErrClosed) {
			return
		}
		if err != nil { // out of file descriptors, for one: others may close some
			if times, say := s.repeated.refused.say(time.Now()); say {
				s.Logger.Warn("cannot accept a connection", "err", err, "times", times)
			}
			select {
			case <-time.After(pause):
				pause = min(2*pause, time.Second)
				continue
			case <-s.stopping:
				return
			}
		}
		pause = time.Millisecond
		s.stats.accepted.Add(1)
		s.start(conn)
	}
}

// start serves a connection on a goroutine of its own, or turns it away.
func (s *Server) start(conn net.Conn) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.sessions) >= s.MaxConns {
		s.makeRoom()
	}
	switch {
	case s.draining:
		s.reject(conn, "-"+events.ErrStopped.RESPWord()+" this node is closing\r\n")
		return
	case len(s.sessions) >= s.MaxConns:
		if times, say := s.repeated.full.say(time.Now()); say {
			s.Logger.Warn("turned a client away: there are as many as there may be", "clients",
				len(s.sessions), "times", times)
		}
		s.reject(conn, "-ERR max number of clients reached\r\n")
		return
	}
	s.lastID++
	session := newSession(s, wrapRawSocket(keptAlive(conn)), s.lastID)
	s.sessions[session] = struct{}{}
	s.served.Go(func() {
		if err := session.identify(); err != nil {
			s.Logger.Debug("turned a connection away", "client", conn.RemoteAddr(), "err", err)
			session.end()
		} else {
			session.serve()
		}
		s.mu.Lock()
		defer s.mu.Unlock()
		delete(s.sessions, session)
	})
}

// reject closes a connection, and says why: but not by TLS, for which it would wait for a handshake.
func (s *Server) reject(conn net.Conn, why string) {
	if s.TLS == nil {
		_ = conn.SetWriteDeadline(time.Now().Add(time.Second))
		_, _ = conn.Write([]byte(why))
	}
	_ = conn.Close()
}

// keepAliveIdle is how long a connection is idle before the system probes it, as in Redis. By Go's default it would
// wake a phone's radio each 15 s.
const keepAliveIdle = 5 * time.Minute

func keptAlive(conn net.Conn) net.Conn {
	if t, ok := conn.(*net.TCPConn); ok {
		_ = t.SetKeepAliveConfig(net.KeepAliveConfig{Enable: true, Idle: keepAliveIdle}) // else it is probed more often
	}
	return conn
}

// drainFor is how long a connection goes on being served while the server
// closes: requests that are on the way are answered.
const drainFor = 50 * time.Millisecond

// Close stops listening, answers what is in flight, closes every connection and
// returns. Peers and clients that hang do not hold it up for longer than a peer
// may take to answer. It is idempotent; the store must still be open.
func (s *Server) Close() error {
	s.closed.Do(func() {
		close(s.stopping)
		_ = s.listener.Close()
		s.eachSession(func(session *session) { session.drain(time.Now().Add(drainFor)) })
		served := make(chan struct{})
		go func() {
			defer close(served)
			s.served.Wait()
		}()
		patience := time.NewTimer(drainFor + s.Timeout)
		defer patience.Stop()
		select {
		case <-served:
		case <-patience.C:
		}
		s.stop() // what waits for a peer fails now
		s.eachSession(func(session *session) { _ = session.conn.Close() })
		<-served
		s.wait.Wait()
	})
	return nil
}

// eachSession calls f with every session; none begins any more.
func (s *Server) eachSession(f func(*session)) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.draining = true
	for session := range s.sessions {
		f(session)
	}
}

// closing reports whether Close has begun.
func (s *Server) closing() bool {
	select {
	case <-s.stopping:
		return true
	default:
		return false
	}
}

// Failed delivers the reason why this node cannot stay in the cluster: another
// process has its name, or another map is in force.
func (s *Server) Failed() <-chan error { return s.failed }

// heard passes on what a peer says of itself.
func (s *Server) heard(info events.Info) error {
	err := s.node.HandlePeerInfo(info, events.PathTCP)
	if err != nil {
		select {
		case s.failed <- err:
		default:
		}
	}
	return err
}
