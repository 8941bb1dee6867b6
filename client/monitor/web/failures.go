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

// jsonErrors makes JSON of the errors that the standard library writes in words. What the NATS server says of a mistake
// in a parameter of its own stays as it is.
type jsonErrors struct {
	http.ResponseWriter
	request *http.Request
	failed  bool
}

// Unwrap is for [http.ResponseController].
func (w *jsonErrors) Unwrap() http.ResponseWriter { return w.ResponseWriter }

func (w *jsonErrors) WriteHeader(status int) {
	h := w.Header()
	own := status == http.StatusBadRequest && strings.HasPrefix(w.request.URL.Path, "/nats/")
	if status < http.StatusBadRequest || own || strings.HasPrefix(h.Get("Content-Type"), "application/json") {
		w.ResponseWriter.WriteHeader(status)
		return
	}
	w.failed = true
	harden(h) // who writes an error takes some of that back
	f := Failure{Code: events.ErrBadRequest}
	switch path := w.request.URL.Path; {
	case status == http.StatusNotFound: // another code than that of a key which is not there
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

// wireConn is a connection as it comes. What is no HTTP that can be read the standard library refuses in words, before
// anybody is asked; below TLS that is not seen.
type wireConn struct {
	*net.TCPConn
	answers *atomic.Bool // to a request that was read: what is written then may be a value, and stays as it is
}

// Write implements [net.Conn].
func (c wireConn) Write(text []byte) (int, error) {
	if c.answers.Load() {
		return c.TCPConn.Write(text)
	}
	refusal := inJSON(text)
	if refusal == nil {
		return c.TCPConn.Write(text)
	}
	_, err := c.TCPConn.Write(refusal)
	return len(text), err
}

// inJSON is a response of the standard library to what it cannot read; nil: text is another one.
func inJSON(text []byte) []byte {
	const inWords = "Content-Type: text/plain; charset=utf-8\r\nConnection: close\r\n\r\n"
	line, rest, _ := bytes.Cut(text, []byte("\r\n"))
	why, found := bytes.CutPrefix(rest, []byte(inWords))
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
	const inJSON = "%s\r\nContent-Type: application/json\r\nContent-Length: %d\r\nConnection: close\r\n\r\n%s\n"
	return fmt.Appendf(nil, inJSON, line, len(body)+1, body)
}
