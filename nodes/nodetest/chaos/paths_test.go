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

// path is one way to ask the cluster. Where an operation wants a certain write to stand, it
// has that version.
type path interface {
	ask(ctx context.Context, o *sim.Operation, stands events.Version) (reply, error)
}

// reply is what came back; its version is that of what stands now, where that is known.
type reply struct {
	status  events.Status
	value   int64
	version events.Version
}

// patience is longer than any node takes to answer.
const patience = 15 * time.Second

func text(n int64) []byte { return strconv.AppendInt(nil, n, 10) }

func number(text []byte) int64 {
	n, _ := strconv.ParseInt(string(text), 10, 64)
	return n
}

// overBus asks with the library.
type overBus struct{ *client.Client }

func (p overBus) ask(ctx context.Context, o *sim.Operation, stands events.Version) (reply, error) {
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
		r, err = p.Update(ctx, key, value, stands)
	case sim.Release:
		r, err = p.Delete(ctx, key, client.IfVersion(stands))
	}
	switch {
	case r.Status == events.StatusUnchanged && r.Before.IsZero(), errors.Is(err, events.ErrNotFound):
		return reply{status: events.StatusAbsent}, nil
	case r.Status == events.StatusUnchanged:
		return reply{status: r.Status}, nil
	}
	return reply{r.Status, number(r.Value), r.Version}, err
}

// unsent is why nothing was asked, if that is why err came.
func unsent(err error) error {
	if failed := (*net.OpError)(nil); errors.As(err, &failed) && failed.Op == "dial" {
		return fmt.Errorf("%w: %w", events.ErrUnreachable, err)
	}
	return fmt.Errorf("%w: %w", events.ErrUnknown, err)
}

// overHTTP asks the API of any node.
type overHTTP struct {
	credentials
	nodes []string // their addresses
	*http.Client
}

func (p overHTTP) ask(ctx context.Context, o *sim.Operation, stands events.Version) (reply, error) {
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
		r.Header.Set("If-Match", `"`+stands.String()+`"`)
	}
	answer, err := p.Do(r)
	if err != nil {
		return reply{}, unsent(err)
	}
	defer answer.Body.Close()
	text, err := io.ReadAll(answer.Body)
	if err != nil {
		return reply{}, unsent(err)
	}
	return read(o, answer, text)
}

func read(o *sim.Operation, answer *http.Response, text []byte) (r reply, err error) {
	var said struct {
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
	if err := json.Unmarshal(text, &said); err != nil {
		return r, fmt.Errorf("%w: %s: %w", events.ErrInternal, text, err)
	}
	switch r.status = said.Status; {
	case answer.StatusCode == http.StatusPreconditionFailed && tag != "":
		return reply{status: events.StatusUnchanged}, nil
	case answer.StatusCode == http.StatusPreconditionFailed, said.Code == events.ErrNotFound:
		return reply{status: events.StatusAbsent}, nil
	case said.Code != "":
		return r, fmt.Errorf("%w: %s", said.Code, strings.TrimPrefix(said.Error, said.Code.Error()+": "))
	}
	return r, err
}

// overTCP asks in the Redis protocol, now this node and then that one.
type overTCP struct {
	credentials
	nodes []string // their addresses
	conn  net.Conn // nil: none yet
}

func (p *overTCP) ask(ctx context.Context, o *sim.Operation, _ events.Version) (r reply, err error) {
	if rand.IntN(50) == 0 || p.conn != nil && ended(p.conn) {
		p.leave()
	}
	if p.conn == nil {
		if p.conn, err = p.dial(p.nodes[rand.IntN(len(p.nodes))]); err != nil {
			return r, unsent(err)
		}
	}
	_ = p.conn.SetDeadline(time.Now().Add(patience))
	answer, err := resp.Once(p.conn, p.command(o)...)
	if err != nil {
		p.leave()
		return r, unsent(err)
	}
	return understand(o, answer)
}

// ended reports whether the node has closed a connection on which it owes nothing. Client
// libraries look before they use one again.
func ended(conn net.Conn) (ended bool) {
	if encrypted, is := conn.(*tls.Conn); is {
		conn = encrypted.NetConn()
	}
	raw, err := conn.(*net.TCPConn).SyscallConn()
	if err != nil {
		return true
	}
	err = raw.Read(func(file uintptr) bool {
		_, err := syscall.Read(int(file), make([]byte, 1))
		ended = !errors.Is(err, syscall.EAGAIN)
		return true
	})
	return ended || err != nil
}

func (p *overTCP) leave() {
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

// understand says what a reply of Redis means for an operation.
func understand(o *sim.Operation, answer resp.Reply) (r reply, err error) {
	null := answer.Kind == '_'
	switch r.value = number(answer.Text); {
	case answer.Kind == '-':
		return r, refusal(string(answer.Text))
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

// refusal is the condition that an error of the Redis protocol begins with.
func refusal(text string) error {
	word, _, _ := strings.Cut(text, " ")
	for _, code := range []events.Code{events.ErrUnknown, events.ErrOwnerOffline, events.ErrBusy, events.ErrLate,
		events.ErrStaleMap, events.ErrStopped, events.ErrRefused, events.ErrUnreachable} {
		if code.RESPWord() == word {
			return fmt.Errorf("%w: %s", code, text)
		}
	}
	return fmt.Errorf("%w: %s", events.ErrInternal, text)
}
