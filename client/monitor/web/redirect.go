package web

import (
	"bufio"
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"strings"
	"time"

	"dht/events"
)

// redirectListener sits below TLS and redirects plain HTTP requests to https://.
//
// The redirect happens inside the TLS handshake, which then fails. So a plain request never reaches a handler, and the
// handshake's deadline and the connection limit apply to it.
type redirectListener struct {
	net.Listener
	// admit returns an error for a request that must be refused instead of redirected; see [Server.admit].
	admit func(*http.Request) error
}

func (l redirectListener) Accept() (net.Conn, error) {
	conn, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	return &redirectConn{Conn: conn, admit: l.admit}, nil
}

// redirectConn tells plain HTTP from TLS by the first byte that it reads. sniffed is set once it has done so.
type redirectConn struct {
	net.Conn
	admit   func(*http.Request) error
	sniffed bool
}

var errPlainHTTP = errors.New("plain HTTP request on a TLS port")

func (c *redirectConn) Read(p []byte) (int, error) {
	n, err := c.Conn.Read(p)
	if c.sniffed || n == 0 {
		return n, err
	}
	c.sniffed = true
	if p[0] < 'A' || p[0] > 'Z' { // an HTTP method begins with a letter, a TLS record does not
		return n, err
	}
	c.redirect(io.MultiReader(bytes.NewReader(p[:n]), c.Conn))
	return 0, errPlainHTTP
}

// lingerFor is how long the client has to read the redirect. Closing a socket with unread data resets it.
const lingerFor = 500 * time.Millisecond

// redirect reads one plain HTTP request, and responds with a redirect or an error.
func (c *redirectConn) redirect(request io.Reader) {
	response := &http.Response{ProtoMajor: 1, ProtoMinor: 1, Header: http.Header{}, Close: true}
	harden(response.Header)
	response.Header.Set("Content-Type", "application/json")

	r, err := http.ReadRequest(bufio.NewReader(io.LimitReader(request, maxHeader)))
	if err != nil || !isHost(r.Host) || !strings.HasPrefix(r.URL.RequestURI(), "/") {
		response.StatusCode = http.StatusBadRequest
		err = fmt.Errorf("%w: this port requires TLS: use https://", events.ErrBadRequest)
	} else if err = c.admit(r); err != nil {
		response.StatusCode = http.StatusForbidden
	} else {
		target := "https://" + r.Host + r.URL.RequestURI()
		response.StatusCode = http.StatusTemporaryRedirect // browsers would remember a permanent one
		response.Header.Set("Location", target)
		err = fmt.Errorf("%w: this port requires TLS: use %s", events.ErrBadRequest, target)
	}

	body, _ := json.Marshal(Failure{err.Error(), events.CodeOf(err)}) // two strings cannot fail
	body = append(body, '\n')
	response.Request = r
	response.Body = io.NopCloser(bytes.NewReader(body))
	response.ContentLength = int64(len(body))

	// Send the response, and discard the rest of the request, so that closing does not reset the connection.
	_ = c.SetDeadline(time.Now().Add(lingerFor))
	out := bufio.NewWriter(c.Conn)
	if response.Write(out) == nil && out.Flush() == nil {
		_, _ = io.CopyN(io.Discard, c.Conn, events.MaxValue+maxHeader)
	}
}

// isHost reports whether host is a host with an optional port, and nothing else.
func isHost(host string) bool {
	u, err := url.Parse("https://" + host)
	return err == nil && host != "" && u.Host == host
}
