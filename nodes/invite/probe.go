package invite

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"slices"
	"sync"
	"time"

	"dht/events"
)

// Probe asks a node whether it can dial the newcomer, the machine that is joining. A machine that cannot be dialed
// joins as a leaf, a node that only dials out.
type Probe struct {
	Addrs []string `json:"addrs"`
	Nonce string   `json:"nonce"` // distinguishes the newcomer from another machine with the same private address
}

const (
	probeTimeout = 2500 * time.Millisecond
	maxProbes    = 8
	minNonce     = 16
)

// HandleProbe handles [ProbeVerb]. It dials each address of the [Probe] in body, and only reads from those connections.
// Its reply is true, in JSON, if every address has sent the nonce.
func HandleProbe(body []byte) ([]byte, error) {
	var p Probe
	if json.Unmarshal(body, &p) != nil || len(p.Addrs) > maxProbes || len(p.Nonce) < minNonce {
		return nil, fmt.Errorf("%w: this is not a probe of dht invite", events.ErrBadRequest)
	}

	reached := make([]bool, len(p.Addrs))
	var wg sync.WaitGroup
	for i, addr := range p.Addrs {
		wg.Go(func() { reached[i] = sendsNonce(addr, p.Nonce) })
	}
	wg.Wait()
	return json.Marshal(!slices.Contains(reached, false))
}

func sendsNonce(addr, nonce string) bool {
	dialer := net.Dialer{Deadline: time.Now().Add(probeTimeout)}
	conn, err := dialer.DialContext(context.Background(), "tcp", addr)
	if err != nil {
		return false
	}
	defer conn.Close()

	_ = conn.SetDeadline(dialer.Deadline)
	got := make([]byte, len(nonce))
	_, err = io.ReadFull(conn, got)
	return err == nil && string(got) == nonce
}

// ServeProbes listens on all of addrs, and sends nonce to each client until stop is called.
func ServeProbes(addrs []string, nonce string) (stop func(), err error) {
	var listeners []net.Listener
	var wg sync.WaitGroup
	stop = func() {
		for _, l := range listeners {
			l.Close()
		}
		wg.Wait()
	}

	for _, addr := range addrs {
		l, err := net.Listen("tcp", addr)
		if err != nil {
			stop()
			return nil, err
		}
		listeners = append(listeners, l)
		wg.Go(func() {
			for {
				conn, err := l.Accept()
				if err != nil {
					return
				}
				_, _ = io.WriteString(conn, nonce) // fits the socket's buffer
				conn.Close()
			}
		})
	}
	return stop, nil
}
