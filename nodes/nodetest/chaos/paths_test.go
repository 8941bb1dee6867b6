//go:build unix

package chaos_test

import (
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"net/http"
	"strconv"
	"strings"
	"syscall"
	"time"

	"dht/client"
	"dht/events"
	"dht/nodes/nodetest/sim"
	"dht/nodes/tcp/resp"
)

// path is one protocol for reaching the cluster. A conditional operation expects the version in expected.
type path interface {
	send(ctx context.Context, o *sim.Operation, expected events.Version) (reply, error)
}

// reply is the result of an operation. Its version is that of the current value, if known.
type reply struct {
	status  events.Status
	value   int64
	version events.Version
}

// requestTimeout is longer than any node takes to reply.
const requestTimeout = 15 * time.Second

func text(n int64) []byte { return strconv.AppendInt(nil, n, 10) }

func number(text []byte) int64 {
	n, _ := strconv.ParseInt(string(text), 10, 64)
	return n
}

// overBus sends operations with the Go client.
type overBus struct{ *client.Client }

func (p overBus) send(ctx context.Context, o *sim.Operation, expected events.Version) (reply, error) {
	key, value := []byte(o.Key), text(o.Value)
	var r client.Result
	var err error
	switch o.Kind {
	case sim.Get:
		r, err = p.Get(ctx, key)
	case sim.Put:
		r, err = p.Put(ctx, key, value)
	case sim.Delete:
		r, err = p.Delete(ctx, key)
	case sim.Add:
		_, r, err = p.Add(ctx, key, o.Value)
	case sim.Create:
		r, err = p.Create(ctx, key, value)
	case sim.Replace:
		r, err = p.Update(ctx, key, value, expected)
	case sim.Release:
		r, err = p.Delete(ctx, key, client.IfVersion(expected))
	}
	switch {
	case r.Status == events.StatusUnchanged && r.Before.IsZero(), errors.Is(err, events.ErrNotFound):
		return reply{status: events.StatusAbsent}, nil
	case r.Status == events.StatusUnchanged:
		return reply{status: r.Status}, nil
	}
	return reply{r.Status, number(r.Value), r.Version}, err
}

// networkError classifies err: after a failed dial nothing was sent, and otherwise the outcome is unknown.
func networkError(err error) error {
	if opErr := (*net.OpError)(nil); errors.As(err, &opErr) && opErr.Op == "dial" {
		return fmt.Errorf("%w: %w", events.ErrUnreachable, err)
	}
	return fmt.Errorf("%w: %w", events.ErrUnknown, err)
}

// overHTTP sends operations to the HTTP API of a random node.
type overHTTP struct {
	credentials
	nodes []string // their addresses
	*http.Client
}

func (p overHTTP) send(ctx context.Context, o *sim.Operation, expected events.Version) (reply, error) {
	method, body := http.MethodPut, string(text(o.Value))
	switch o.Kind {
	case sim.Get:
		method, body = http.MethodGet, ""
	case sim.Delete, sim.Release:
		method, body = http.MethodDelete, ""
	}
	r, err := p.request(ctx, method, p.nodes[rand.IntN(len(p.nodes))], "/v1/keys/"+o.Key, strings.NewReader(body))
	if err != nil {
		return reply{}, err
	}
	switch o.Kind {
	case sim.Create:
		r.Header.Set("If-None-Match", "*")
	case sim.Replace, sim.Release:
		r.Header.Set("If-Match", `"`+expected.String()+`"`)
	}
	answer, err := p.Do(r)
	if err != nil {
		return reply{}, networkError(err)
	}
	defer answer.Body.Close()
	text, err := io.ReadAll(answer.Body)
	if err != nil {
		return reply{}, networkError(err)
	}
	return parseHTTP(o, answer, text)
}

func parseHTTP(o *sim.Operation, answer *http.Response, text []byte) (r reply, err error) {
	var parsed struct {
		Status events.Status
		Error  string
		Code   events.Code
	}
	tag := strings.Trim(answer.Header.Get("ETag"), `"`)
	if tag != "" {
		r.version, err = events.ParseVersion([]byte(tag))
	}
	if answer.StatusCode == http.StatusOK && o.Kind == sim.Get {
		r.status, r.value = events.StatusFound, number(text)
		return r, err
	}
	if err := json.Unmarshal(text, &parsed); err != nil {
		return r, fmt.Errorf("%w: %s: %w", events.ErrInternal, text, err)
	}
	switch r.status = parsed.Status; {
	case answer.StatusCode == http.StatusPreconditionFailed && tag != "":
		return reply{status: events.StatusUnchanged}, nil
	case answer.StatusCode == http.StatusPreconditionFailed, parsed.Code == events.ErrNotFound:
		return reply{status: events.StatusAbsent}, nil
	case parsed.Code != "":
		return r, fmt.Errorf("%w: %s", parsed.Code, strings.TrimPrefix(parsed.Error, parsed.Code.Error()+": "))
	}
	return r, err
}

// overTCP sends operations in the Redis protocol, and switches nodes now and then.
type overTCP struct {
	credentials
	nodes []string // their addresses
	conn  net.Conn // nil until connected
}

func (p *overTCP) send(ctx context.Context, o *sim.Operation, _ events.Version) (r reply, err error) {
	if rand.IntN(50) == 0 || p.conn != nil && isClosed(p.conn) {
		p.disconnect()
	}
	if p.conn == nil {
		if p.conn, err = p.dial(p.nodes[rand.IntN(len(p.nodes))]); err != nil {
			return r, networkError(err)
		}
	}
	_ = p.conn.SetDeadline(time.Now().Add(requestTimeout))
	answer, err := resp.Once(p.conn, p.command(o)...)
	if err != nil {
		p.disconnect()
		return r, networkError(err)
	}
	return parseRedis(o, answer)
}

// isClosed reports whether the node has closed an idle connection. Client libraries check that before they reuse one.
func isClosed(conn net.Conn) (closed bool) {
	if encrypted, ok := conn.(*tls.Conn); ok {
		conn = encrypted.NetConn()
	}
	raw, err := conn.(*net.TCPConn).SyscallConn()
	if err != nil {
		return true
	}
	err = raw.Read(func(file uintptr) bool {
		_, err := syscall.Read(int(file), make([]byte, 1))
		closed = !errors.Is(err, syscall.EAGAIN)
		return true
	})
	return closed || err != nil
}

func (p *overTCP) disconnect() {
	if p.conn != nil {
		_ = p.conn.Close()
		p.conn = nil
	}
}

func (p *overTCP) command(o *sim.Operation) [][]byte {
	key, value := []byte(o.Key), text(o.Value)
	switch o.Kind {
	case sim.Get:
		return [][]byte{[]byte("GET"), key}
	case sim.Put:
		return [][]byte{[]byte("SET"), key, value}
	case sim.Delete:
		return [][]byte{[]byte("DEL"), key}
	case sim.Add:
		return [][]byte{[]byte("INCRBY"), key, value}
	}
	set := [][]byte{[]byte("SET"), key, value, []byte("NX")}
	if o.Old {
		set = append(set, []byte("GET"))
	}
	return set
}

// parseRedis converts a Redis reply into the result of an operation.
func parseRedis(o *sim.Operation, answer resp.Reply) (r reply, err error) {
	null := answer.Kind == '_'
	switch r.value = number(answer.Text); {
	case answer.Kind == '-':
		return r, parseError(string(answer.Text))
	case o.Kind == sim.Get && null, o.Kind == sim.Delete && r.value == 0:
		r.status = events.StatusAbsent
	case o.Kind == sim.Get:
		r.status = events.StatusFound
	case o.Kind == sim.Delete:
		r.status, r.value = events.StatusDeleted, 0
	case o.Kind == sim.Create && null != o.Old:
		r.status = events.StatusUnchanged
	default:
		r.status = events.StatusStored
	}
	return r, nil
}

// parseError converts a Redis error into an error with the code that its first word names.
func parseError(text string) error {
	word, _, _ := strings.Cut(text, " ")
	for _, code := range []events.Code{events.ErrUnknown, events.ErrOwnerOffline, events.ErrBusy, events.ErrLate,
		events.ErrStaleMap, events.ErrStopped, events.ErrRefused, events.ErrUnreachable} {
		if code.RESPWord() == word {
			return fmt.Errorf("%w: %s", code, text)
		}
	}
	return fmt.Errorf("%w: %s", events.ErrInternal, text)
}
