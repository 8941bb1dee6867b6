package dial

import (
	"cmp"
	"context"
	"net"
	"net/netip"
	"sync"
	"time"
)

const (
	// LookupTimeout limits a look-up. It allows for a dead DNS server at each of several search domains.
	LookupTimeout = 30 * time.Second
	// promptly is how long a look-up may take before the last answer is used instead.
	promptly = 200 * time.Millisecond
	// maxHosts limits how many hosts a Dialer remembers.
	maxHosts = 1024
)

type patienceKey struct{}

// WithPatience returns a context whose users wait at most d for a look-up. Unlike a deadline, it limits nothing else.
// It overrides [Dialer.Patience], unless d is 0.
func WithPatience(ctx context.Context, d time.Duration) context.Context {
	return context.WithValue(ctx, patienceKey{}, d)
}

func patienceOf(ctx context.Context) time.Duration {
	d, _ := ctx.Value(patienceKey{}).(time.Duration)
	return d
}

// LookupContext returns the context for a look-up without a [Dialer]. It obeys [WithPatience].
func LookupContext(ctx context.Context) (context.Context, context.CancelFunc) {
	return context.WithTimeout(ctx, cmp.Or(patienceOf(ctx), LookupTimeout))
}

// Dialer dials hosts, and remembers their addresses. The zero value is ready for concurrent use.
//
// If a caller stops waiting, its look-up continues, so that the next caller gets the answer. [LookupTimeout] ends it.
// At most one look-up runs for each host.
type Dialer struct {
	Resolver *net.Resolver // nil: [net.DefaultResolver]
	Patience time.Duration // how long a caller waits for the first answer about a host; 0: until the look-up ends
	Shuffle  bool          // dial the addresses of a host in random order

	mu      sync.Mutex
	lookups map[string]*lookup // the latest of each host
}

// lookup is one query for the addresses of a host.
type lookup struct {
	begun time.Time
	last  []string // the last answer before it, if any

	done chan struct{} // closed when the fields below are set
	ips  []string      // its answer, or else last
	err  error
}

// Resolve returns addr with each IP address of its host. stale reports that those are from an earlier look-up, because
// DNS is slow or fails.
func (d *Dialer) Resolve(ctx context.Context, addr string) (addrs []string, stale bool, err error) {
	host, port, err := net.SplitHostPort(addr)
	if err != nil {
		return nil, false, err
	}
	if _, err := netip.ParseAddr(host); err == nil || host == "" {
		return []string{addr}, false, nil
	}

	ips, stale, err := d.await(ctx, host)
	for _, ip := range ips {
		addrs = append(addrs, net.JoinHostPort(ip, port))
	}
	return addrs, stale, err
}

// await waits for a look-up of host, but only briefly if there is an earlier answer.
func (d *Dialer) await(ctx context.Context, host string) (ips []string, stale bool, err error) {
	l := d.lookUp(host)
	var late <-chan time.Time
	if l.last != nil {
		late = time.After(time.Until(l.begun.Add(promptly)))
	} else if patience := cmp.Or(patienceOf(ctx), d.Patience); patience > 0 {
		late = time.After(patience)
	}

	select {
	case <-l.done:
		if l.ips == nil {
			return nil, false, l.err
		}
		return l.ips, l.err != nil, nil
	case <-late:
		if l.last != nil {
			return l.last, true, nil
		}
		err = context.DeadlineExceeded
	case <-ctx.Done():
		err = ctx.Err()
	}
	timedOut := err == context.DeadlineExceeded
	return nil, false, &net.DNSError{UnwrapErr: err, Err: "no answer from DNS", Name: host, IsTimeout: timedOut}
}

// lookUp returns the running look-up of host, and starts one if there is none.
func (d *Dialer) lookUp(host string) *lookup {
	d.mu.Lock()
	defer d.mu.Unlock()

	l := &lookup{begun: time.Now(), done: make(chan struct{})}
	if previous := d.lookups[host]; previous != nil {
		select {
		case <-previous.done:
			l.last = previous.ips
		default:
			return previous
		}
	} else if d.lookups == nil || len(d.lookups) == maxHosts {
		// Forgetting all hosts at once bounds the memory.
		d.lookups = map[string]*lookup{}
	}
	d.lookups[host] = l

	resolver := d.Resolver
	if resolver == nil {
		resolver = net.DefaultResolver
	}
	go l.run(resolver, host)
	return l
}

func (l *lookup) run(resolver *net.Resolver, host string) {
	defer close(l.done)
	ctx, cancel := context.WithTimeout(context.Background(), LookupTimeout)
	defer cancel()

	l.ips, l.err = resolver.LookupHost(ctx, host)
	if l.err == nil && len(l.ips) == 0 {
		l.err = &net.DNSError{Err: "no such host", Name: host, IsNotFound: true}
	}
	if l.err != nil { // even "no such host": a fallback server may not know the names of a private network
		l.ips = l.last
	}
}
