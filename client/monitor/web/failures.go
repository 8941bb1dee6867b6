package web

import (
	"bytes"
	"encoding/json"
	"fmt"
	"net"
	"net/http"
	"strings"
	"sync/atomic"

	"dht/events"
)

// jsonErrors converts the plain-text errors of net/http to JSON. The NATS server's errors about its own parameters pass
// through unchanged. Once failed is set, the JSON has been sent, and Write discards the plain text.
type jsonErrors struct {
	http.ResponseWriter
	request *http.Request
	failed  bool
}

// Unwrap is for [http.ResponseController].
func (w *jsonErrors) Unwrap() http.ResponseWriter { return w.ResponseWriter }

func (w *jsonErrors) WriteHeader(status int) {
	h := w.Header()
	// A bad request below /nats/ is the NATS server's own error.
	own := status == http.StatusBadRequest && strings.HasPrefix(w.request.URL.Path, "/nats/")
	if status < http.StatusBadRequest || own || strings.HasPrefix(h.Get("Content-Type"), "application/json") {
		w.ResponseWriter.WriteHeader(status)
		return
	}

	w.failed = true
	harden(h) // net/http removes some of these headers from errors
	f := Failure{Code: events.ErrBadRequest}
	switch path := w.request.URL.Path; {
	case status == http.StatusNotFound: // the code stays ErrBadRequest, because ErrNotFound means a missing key
		f.Error = fmt.Sprintf("%v: no such path: %s", f.Code, path)
	case status == http.StatusMethodNotAllowed:
		f.Error = fmt.Sprintf("%v: method not allowed; the allowed methods are %s", f.Code, h.Get("Allow"))
	case status >= http.StatusInternalServerError:
		f = Failure{fmt.Sprintf("%s: %s", path, http.StatusText(status)), events.ErrInternal}
	default:
		f.Error = fmt.Sprintf("%v: %s: %s", f.Code, path, http.StatusText(status))
	}
	reply(w.ResponseWriter, status, f)
}

func (w *jsonErrors) Write(text []byte) (int, error) {
	if w.failed {
		return len(text), nil
	}
	return w.ResponseWriter.Write(text)
}

// wireConn is a raw connection that converts the responses to malformed HTTP into JSON. net/http writes those responses
// in plain text, without calling a handler. Under TLS they reach wireConn encrypted, so they pass through unchanged.
type wireConn struct {
	*net.TCPConn
	responding *atomic.Bool // set while a handler responds: its output may be a stored value, which must not change
}

// Write implements [net.Conn].
func (c wireConn) Write(text []byte) (int, error) {
	if c.responding.Load() {
		return c.TCPConn.Write(text)
	}
	refusal := asJSON(text)
	if refusal == nil {
		return c.TCPConn.Write(text)
	}

	// Report the length of the original, or net/http would see a short write.
	_, err := c.TCPConn.Write(refusal)
	return len(text), err
}

// asJSON converts net/http's response to a malformed request into JSON. It returns nil for any other text.
func asJSON(text []byte) []byte {
	const plainText = "Content-Type: text/plain; charset=utf-8\r\nConnection: close\r\n\r\n"
	line, rest, _ := bytes.Cut(text, []byte("\r\n"))
	why, found := bytes.CutPrefix(rest, []byte(plainText))
	if !found || !bytes.HasPrefix(line, []byte("HTTP/1.")) {
		return nil
	}

	f := Failure{Error: fmt.Sprintf("%v: %s", events.ErrBadRequest, why), Code: events.ErrBadRequest}
	if bytes.HasPrefix(why, []byte("400 Bad Request")) {
		f.Error += ": in a URL, encode % as %25 and a space as %20"
	}
	body, err := json.Marshal(f)
	if err != nil {
		return nil
	}

	const asJSON = "%s\r\nContent-Type: application/json\r\nContent-Length: %d\r\nConnection: close\r\n\r\n%s\n"
	return fmt.Appendf(nil, asJSON, line, len(body)+1, body)
}
