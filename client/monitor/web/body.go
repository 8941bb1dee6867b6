package web

import (
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"time"

	"dht/events"
)

// An upload must sustain minUploadRate bytes per second, after a grace period of uploadGrace. Otherwise a slow client
// could hold its memory indefinitely.
const (
	uploadGrace   = 5 * time.Second
	minUploadRate = 16 << 10
	minBodyBuffer = 4 << 10 // the initial buffer size
)

// body is a value being uploaded. It acquires memory as data arrives, so a large Content-Length alone costs nothing.
type body struct {
	limit budget // from which the memory is acquired
	taken int64  // bytes acquired so far
	value []byte
}

// release frees the acquired memory. The value must not be used afterwards.
func (b *body) release() { b.limit.Release(b.taken) }

// read reads the whole value. While the server waits for the client's data, the connection does not count as busy, so
// it may be closed to make way for a new one; see [connections]. After the upload, read marks the connection as busy.
// That fails if too many connections are busy already.
func (b *body) read(w http.ResponseWriter, r *http.Request) error {
	if r.ContentLength > events.MaxValue {
		w.Header().Set("Connection", "close") // so that net/http does not drain the body
		return fmt.Errorf("%w: a value can be at most %d bytes, and this one has %d",
			events.ErrTooLarge, events.MaxValue, r.ContentLength)
	}

	from := connectionOf(r)
	err := b.readAll(w, r, from)
	if err == nil && !from.markBusy(false) {
		err = fmt.Errorf("%w: too many requests in progress", events.ErrBusy)
	}
	return err
}

// readAll reads the body into b.value, until its end or until it is too large or too slow.
func (b *body) readAll(w http.ResponseWriter, r *http.Request, from *connection) error {
	control := http.NewResponseController(w)
	begun := time.Now()
	for {
		if err := b.grow(r); err != nil {
			return err
		}

		// Each byte received extends the deadline.
		_ = control.SetReadDeadline(begun.Add(uploadGrace + time.Duration(len(b.value))*time.Second/minUploadRate))
		from.markProgress()
		n, err := r.Body.Read(b.value[len(b.value):cap(b.value)])
		b.value = b.value[:len(b.value)+n]

		switch {
		case len(b.value) > events.MaxValue:
			w.Header().Set("Connection", "close")
			return fmt.Errorf("%w: a value can be at most %d bytes", events.ErrTooLarge, events.MaxValue)
		case errors.Is(err, io.EOF):
			_ = control.SetReadDeadline(time.Time{}) // an expired deadline would cancel the request
			// The upload may have taken long, so give the response a fresh deadline.
			_ = control.SetWriteDeadline(time.Now().Add(writeTimeout))
			return nil
		case errors.Is(err, os.ErrDeadlineExceeded):
			return fmt.Errorf("%w: the upload is too slow: received %d bytes in %v",
				errSlow, len(b.value), time.Since(begun).Round(time.Second))
		case err != nil:
			return fmt.Errorf("%w: read the request body: %v", events.ErrBadRequest, err)
		}
	}
}

// errSlow reports an upload that is slower than minUploadRate.
var errSlow = fmt.Errorf("%w for a request", events.ErrLate)

// grow doubles the buffer if it is full. It stops at one byte more than the largest value, which reveals a body that is
// too long.
func (b *body) grow(r *http.Request) error {
	if len(b.value) < cap(b.value) {
		return nil
	}
	more := min(max(minBodyBuffer, len(b.value)), events.MaxValue+1-len(b.value))
	if err := b.limit.take(r.Context(), int64(more)); err != nil {
		return err
	}
	b.taken += int64(more)
	b.value = append(make([]byte, 0, len(b.value)+more), b.value...)
	return nil
}
