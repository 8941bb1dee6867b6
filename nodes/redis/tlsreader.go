package redis

import (
	"crypto/tls"
	"os"
)

// tlsReader reads all TLS records that have arrived. A [tls.Conn] returns one at a time, so the requests in them would
// share neither messages to other nodes nor a reply.
type tlsReader struct {
	conn *tls.Conn
	wire *wire // below conn
}

// errWouldBlock is a timeout, because a TLS connection survives those.
var errWouldBlock = os.ErrDeadlineExceeded

func (r tlsReader) Read(b []byte) (int, error) {
	n, err := r.conn.Read(b)
	if err != nil {
		return n, err
	}

	// Add the records that TLS has buffered, without waiting for the network.
	r.wire.paused = true
	defer func() { r.wire.paused = false }()
	for n < len(b) {
		more, err := r.conn.Read(b[n:])
		n += more
		if err != nil { // any error but errWouldBlock is returned again by the next call
			break
		}
	}
	return n, nil
}
