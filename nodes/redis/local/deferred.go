package local

import (
	"fmt"
	"net"
	"sync"
)

// Deferred is a listener on an address that is not available yet. Each call of Accept tries to listen until that has
// succeeded, so the caller must pause after an error. It is safe for concurrent use.
type Deferred struct {
	addr Addr

	mu       sync.Mutex
	listener net.Listener // nil until an attempt has succeeded
	err      error        // of the last attempt
	closed   bool
}

// Defer returns a listener for addr, on which [Listen] has failed with cause.
func Defer(addr Addr, cause error) *Deferred { return &Deferred{addr: addr, err: cause} }

// Accept waits for the next connection. It fails at once while the address is not available.
func (d *Deferred) Accept() (net.Conn, error) {
	listener, err := d.listen()
	if err != nil {
		return nil, fmt.Errorf("--redis: %w", err)
	}
	return listener.Accept()
}

func (d *Deferred) listen() (net.Listener, error) {
	d.mu.Lock()
	defer d.mu.Unlock()

	if d.closed {
		return nil, net.ErrClosed
	}
	if d.listener == nil {
		d.listener, d.err = Listen(d.addr.String())
	}
	return d.listener, d.err
}

// Err returns why the address is not available, or nil once d listens on it.
func (d *Deferred) Err() error {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.err
}

// Addr returns the address, whether or not it is available.
func (d *Deferred) Addr() net.Addr { return d.addr }

// Close stops listening, and prevents further attempts.
func (d *Deferred) Close() error {
	d.mu.Lock()
	defer d.mu.Unlock()

	d.closed = true
	if d.listener == nil {
		return nil
	}
	return d.listener.Close()
}
