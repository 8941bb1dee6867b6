// Package broker runs an embedded NATS server, either alone or joined to others.
//
// Servers join each other by routes, in any order, and none of them is central. A leaf does not listen for other
// servers: it dials one hub, and fails over to another. The caller decides whether a server requires TLS and a login
// from clients, and certificates from other servers.
//
// The package knows nothing of keys, nodes or subjects. Read broker.go first, and then options.go. Most other files add
// features that nats-server has no API for, by reloading its options or by reading its log.
package broker

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go"

	"dht/events/util/chans"
)

// Broker is a running NATS server. It never handles signals or exits the process, and it limits the total output
// pending for clients. It is safe for concurrent use.
type Broker struct {
	server     *server.Server
	settings   *settings // a pointer, so that Broker stays comparable
	log        *logger
	auth       *authenticator // nil without access control
	watcher    *watcher       // nil before the server is ready
	dialPaused atomic.Bool    // a leaf's dialing is paused
	dials      int            // how many other servers it dials at its start
	redials    atomic.Int64   // numbers the fragments that make URLs new to the server
	probePolls atomic.Int32   // how many more polls ProbeRoutes is in effect for
	close      sync.Once
}

const readyWithin = 10 * time.Second

// Open starts a server and returns when it accepts clients. An address that is
// in use is an error at once.
func Open(ctx context.Context, o Options) (*Broker, error) {
	opts, err := o.server()
	if err != nil {
		return nil, err
	}

	var auth *authenticator
	if o.Authenticate != nil {
		auth = newAuthenticator(o.Authenticate)
		opts.CustomClientAuthentication = auth
		opts.AlwaysEnableNonce = true // a client that logs in with an NKey signs the nonce
		if err := keepUsers(opts); err != nil {
			return nil, err
		}
	}

	gate := &gate{guard: o.Guard, hub: o.Hub}
	if o.Guard != nil && auth == nil {
		opts.CustomClientAuthentication = gate
		opts.CustomRouterAuthentication = gate
	}

	s, err := server.NewServer(opts)
	if err != nil {
		return nil, fmt.Errorf("configure nats server %s: %w", o.Name, err)
	}
	gate.server = s
	if auth != nil {
		auth.server = s
	}

	// Bind errors reach only Fatalf, whose default exits the process.
	log := newLogger(o.Logger)
	log.denied = o.Denied
	s.SetLoggerV2(log, false, false, false)
	s.Start()

	b := &Broker{server: s, log: log, auth: auth, settings: &settings{opts: opts}, dials: o.dials(opts)}
	// A leaf starts with its dialing paused, and Dial resumes it once the server is ready.
	b.dialPaused.Store(len(o.Hubs) > 0)
	if err = b.ready(ctx); err == nil {
		err = b.Dial(true)
	}
	if err != nil {
		b.Close()
		return nil, fmt.Errorf("start nats server %s: %w", o.Name, err)
	}

	b.watcher = watch(b, o.PollEvery, o.Alive)
	return b, nil
}

// ready waits until the server accepts clients, or has reported a fatal error.
func (b *Broker) ready(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, readyWithin)
	defer cancel()
	// With a timeout below 25 ms, ReadyForConnections spins. With a longer one it sleeps for 25 ms, which is longer
	// than most starts take. So poll it with a very short timeout, and sleep here.
	tick := time.NewTicker(time.Millisecond)
	defer tick.Stop()
	for !b.server.ReadyForConnections(50 * time.Microsecond) {
		select {
		case err := <-b.log.fatal:
			return err
		case <-ctx.Done():
			return fmt.Errorf("not ready: %w", context.Cause(ctx))
		case <-tick.C:
		}
	}

	select {
	case err := <-b.log.fatal: // it was ready for clients, but not for routes
		return err
	default:
		return nil
	}
}

// Failed returns a channel that receives the server's fatal error.
func (b *Broker) Failed() <-chan error { return b.log.fatal }

// URL returns the URL for clients.
func (b *Broker) URL() string { return b.server.ClientURL() }

// RouteAddr returns the listen address for routes, or nil.
func (b *Broker) RouteAddr() *net.TCPAddr { return b.server.ClusterAddr() }

// News returns a channel that is signaled when the server logs a notice or error. That is a hint that a connection to
// another server has just changed, or is about to.
func (b *Broker) News() <-chan struct{} { return b.log.news }

// Refused reports whether a connection to one of [Options.Routes] was refused. It works only for IP addresses, because
// the server logs the resolved address.
func (b *Broker) Refused(route string) bool {
	_, refused := b.log.refused.Load(route)
	return refused
}

// Connecting reports whether no server is joined yet and an initial dial is still pending. It takes each logged error
// for a failed dial.
func (b *Broker) Connecting() bool {
	return b.server.NumRemotes()+b.server.NumLeafNodes() == 0 && int(b.log.errorCount.Load()) < b.dials
}

// Interest reports whether a subject has a subscriber, here or at a joined server.
func (b *Broker) Interest(subject string) bool {
	return b.server.GlobalAccount().SubscriptionInterest(subject)
}

// Joined returns the sorted names of the connected servers, including leaves and hubs.
func (b *Broker) Joined() (names []string) {
	if routes, err := b.server.Routez(nil); err == nil { // without a cluster there are none
		for _, r := range routes.Routes {
			names = append(names, r.RemoteName)
		}
	}
	if leaves, err := b.server.Leafz(nil); err == nil {
		for _, l := range leaves.Leafs {
			names = append(names, l.Name)
		}
	}
	names = slices.DeleteFunc(names, func(name string) bool { return name == "" })
	slices.Sort(names)
	return slices.Compact(names) // several connections lead to each server
}

// inProcessTimeout is the connect timeout for in-process clients. It allows for a heavily loaded machine.
const inProcessTimeout = 10 * time.Second

// InProcess returns an option that connects to this server without a socket. It pings rarely, because neither end can
// fail alone.
func (b *Broker) InProcess() nats.Option {
	return func(o *nats.Options) error {
		o.PingInterval = nats.DefaultPingInterval
		o.Timeout = inProcessTimeout
		if b.auth != nil {
			o.Token = b.auth.token
		}
		return nats.InProcessServer(b.server)(o)
	}
}

// closeWithin limits how long Close waits for connections. The server cannot interrupt a blocked write, as to a peer
// that has gone to sleep or moved, and such a write takes up to serverWrites to fail.
const closeWithin = 5 * time.Second

// Close stops the server and waits until it has stopped. Without JetStream, connections that are still blocked after
// five seconds are left to time out in the background. It is idempotent.
func (b *Broker) Close() error {
	b.close.Do(func() {
		if b.watcher != nil {
			b.watcher.close()
		}

		var timeout <-chan time.Time
		if !b.server.JetStreamEnabled() { // its files must be closed first
			timeout = time.After(closeWithin)
		}
		// Shutdown may block for as long as a write does, so it runs beside the timeout.
		stopped := make(chan struct{})
		go func() {
			defer close(stopped)
			b.server.Shutdown()
			b.server.WaitForShutdown()
		}()
		select {
		case <-stopped:
		case <-timeout:
		}
	})
	return nil
}

// logger hands the server's log to slog, and its fatal errors to Open.
type logger struct {
	log        *slog.Logger
	fatal      chan error
	news       chan struct{}
	refused    sync.Map     // addresses that refused a connection
	errorCount atomic.Int64 // errors logged; the first failed dial of each address is one; see Connecting

	collisions collisions
	denied     func(Denial) // may be nil
}

var _ server.Logger = (*logger)(nil)

func newLogger(log *slog.Logger) *logger {
	if log == nil {
		log = slog.New(slog.DiscardHandler)
	}
	return &logger{log: log.With("part", "nats"), fatal: make(chan error, 1), news: make(chan struct{}, 1),
		collisions: collisions{last: map[string]time.Time{}}}
}

// Noticef logs at debug level, because the server emits many notices at startup.
func (l *logger) Noticef(format string, v ...any) {
	notice := fmt.Sprintf(format, v...)
	l.log.Debug(notice)
	l.collisions.observe(notice, time.Now())
	chans.Signal(l.news)
}
func (l *logger) Debugf(format string, v ...any) { l.log.Debug(fmt.Sprintf(format, v...)) }
func (l *logger) Tracef(format string, v ...any) { l.log.Debug(fmt.Sprintf(format, v...)) }

// Warnf drops the warning about InsecureSkipVerify, because [Options.Nodes] verifies in a callback.
func (l *logger) Warnf(format string, v ...any) {
	if !strings.HasPrefix(format, "TLS certificate chain and hostname of solicited") {
		l.log.Warn(fmt.Sprintf(format, v...))
	}
}

// Errorf logs at debug level. The server reports failed dials as errors, but offline peers are normal here.
func (l *logger) Errorf(format string, v ...any) {
	l.log.Debug(fmt.Sprintf(format, v...))
	if d, ok := parseDenial(format, v); ok && l.denied != nil {
		l.denied(d)
		return
	}

	for _, arg := range v {
		l.noteRefusal(arg)
	}
	l.errorCount.Add(1)
	chans.Signal(l.news)
}

// noteRefusal records the address if arg is a "connection refused" error.
func (l *logger) noteRefusal(arg any) {
	err, _ := arg.(error)
	if dial, ok := errors.AsType[*net.OpError](err); ok && dial.Addr != nil && errors.Is(err, syscall.ECONNREFUSED) {
		l.refused.Store(dial.Addr.String(), nil)
	}
}

func (l *logger) Fatalf(format string, v ...any) {
	fatal := fatalError{message: fmt.Sprintf(format, v...)}
	for _, arg := range v {
		if err, ok := arg.(error); ok {
			fatal.cause = err
		}
	}
	chans.TrySend[error](l.fatal, fatal)
}

// fatalError is a fatal log message of the server. It matches the error among the message's arguments, if any. It has
// no Unwrap method, so that callers which reword wrapped errors leave the message as it is.
type fatalError struct {
	message string
	cause   error
}

func (e fatalError) Error() string        { return e.message }
func (e fatalError) Is(target error) bool { return errors.Is(e.cause, target) }
