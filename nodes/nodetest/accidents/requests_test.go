//go:build unix

package accidents_test

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"slices"
	"strconv"
	"sync"
	"time"

	"dht/client"
	"dht/events"
	"dht/nodes/nodetest/needs"
	"dht/nodes/tcp/resp"
)

// requestTimeout keeps requests short that wait for an unreachable node. It cannot fail a test: any request may be
// refused, and those that must succeed in the end are repeated.
const requestTimeout = time.Second

// visit calls f with a client whose requests all go through the node of m. The client is new, so that it knows nothing
// that the node does not.
func (h *household) visit(m *machine, f func(context.Context, *client.Client) error) error {
	o := h.admin
	o.Timeout = requestTimeout
	c, err := client.ConnectTCP(h.t.Context(), m.addr(), o)
	if err != nil {
		return err
	}
	defer c.Close()
	return f(h.t.Context(), c)
}

// visitBus is like visit, but connects to the bus of the node.
func (h *household) visitBus(m *machine, f func(context.Context, *client.Client) error) error {
	o := h.admin
	o.Timeout = requestTimeout
	o.Servers = []string{m.busURL()}
	c, err := client.ConnectContext(h.t.Context(), o)
	if err != nil {
		return err
	}
	defer c.Close()
	return f(h.t.Context(), c)
}

// info returns the state of the node of m, from which dht status derives its advice. Unlike that command, it does not
// wait for other nodes.
func (h *household) info(m *machine) (events.Info, error) {
	if !m.isReachable() {
		return events.Info{}, fmt.Errorf("%w: %s is off", events.ErrUnreachable, m.name)
	}

	conn, err := tls.DialWithDialer(&net.Dialer{Timeout: needs.Patience}, "tcp", m.addr(), h.admin.TLS)
	if err != nil {
		return events.Info{}, err
	}
	defer conn.Close()
	_ = conn.SetDeadline(time.Now().Add(needs.Patience))

	var answer resp.Reply
	for _, command := range [][][]byte{
		{[]byte("AUTH"), []byte(h.admin.User), []byte(h.admin.Password)},
		{[]byte("DHT"), []byte(events.OpInfo)},
	} {
		answer, err = resp.Once(conn, command...)
		if err != nil {
			return events.Info{}, err
		}
	}
	return events.DecodeInfo(answer.Text)
}

// reply is the outcome of a request for one key.
type reply struct {
	key   string
	via   *machine
	epoch uint64 // of the map that the node used before the request
	value int64  // that was read or written
	err   error
}

// request sends a request for every key through the node of m. It returns no replies if the node does not answer.
func (h *household) request(m *machine, send func(context.Context, *client.Client, []byte) (int64, error)) (
	replies []reply, err error) {
	info, err := h.info(m)
	if err != nil {
		return nil, err
	}

	err = h.visit(m, func(ctx context.Context, c *client.Client) error {
		replies = make([]reply, len(keyNames))
		var wg sync.WaitGroup
		for i, key := range keyNames {
			wg.Go(func() {
				value, err := send(ctx, c, []byte(key))
				replies[i] = reply{key: key, via: m, epoch: info.Map.Epoch, value: value, err: err}
			})
		}
		wg.Wait()
		return nil
	})
	return replies, err
}

// dump makes a backup through the node of m. If that succeeds, it returns a reply for every key, even if the backup
// lacks it.
func (h *household) dump(m *machine) (replies []reply, err error) {
	info, err := h.info(m)
	if err != nil {
		return nil, err
	}

	values := map[string]int64{}
	err = h.visit(m, func(ctx context.Context, c *client.Client) error {
		for item, err := range c.Dump(ctx, "", nil) {
			if err == nil {
				values[string(item.Key)], err = strconv.ParseInt(string(item.Value), 10, 64)
			}
			if err != nil {
				return err
			}
		}
		return nil
	})
	if err != nil {
		return nil, fmt.Errorf("dump through %s: %w", m.name, err)
	}

	for _, key := range keyNames {
		replies = append(replies, reply{key: key, via: m, epoch: info.Map.Epoch, value: values[key]})
	}
	return replies, nil
}

// dumpAll makes a backup through every reachable node, and has the oracle judge those that succeed. It returns the
// errors of the others.
func (h *household) dumpAll() error {
	h.t.Helper()
	return h.dumpThrough(h.reachable()...)
}

// dumpThrough is like dumpAll for the given nodes.
func (h *household) dumpThrough(nodes ...*machine) error {
	h.t.Helper()
	replies := make([][]reply, len(nodes))
	failures := make([]error, len(nodes))
	var wg sync.WaitGroup
	for i, m := range nodes {
		wg.Go(func() { replies[i], failures[i] = h.dump(m) })
	}
	wg.Wait()

	for _, r := range slices.Concat(replies...) {
		if err := h.oracle.judgeRead(r); err != nil {
			h.t.Fatalf("a dump has succeeded, but %v", err)
		}
	}
	return errors.Join(failures...)
}

// readAll reads every key through every reachable node, and has the oracle judge the replies. It returns the errors of
// the reads that gave no answer.
func (h *household) readAll() error {
	h.t.Helper()
	return h.readThrough(h.reachable()...)
}

// readThrough is like readAll for the given nodes.
func (h *household) readThrough(nodes ...*machine) error {
	h.t.Helper()
	replies := make([][]reply, len(nodes))
	failures := make([]error, len(nodes))
	var wg sync.WaitGroup
	for i, m := range nodes {
		wg.Go(func() { replies[i], failures[i] = h.request(m, get) })
	}
	wg.Wait()

	for i := range nodes {
		for _, r := range replies[i] {
			if r.err == nil {
				check(h.t, h.oracle.judgeRead(r))
			} else if failures[i] == nil {
				failures[i] = fmt.Errorf("%s does not serve %s: %w", r.via.name, r.key, r.err)
			}
		}
	}
	return errors.Join(failures...)
}

func get(ctx context.Context, c *client.Client, key []byte) (int64, error) {
	result, err := c.Get(ctx, key)
	if errors.Is(err, events.ErrNotFound) {
		return absent, nil
	} else if err != nil {
		return 0, err
	}
	return strconv.ParseInt(string(result.Value), 10, 64)
}

// write writes every key through the node of m, and has the oracle judge the replies. It returns the errors of the
// writes that were not acknowledged.
func (h *household) write(m *machine, how kind) error {
	h.t.Helper()
	replies, failure := h.request(m, func(ctx context.Context, c *client.Client, key []byte) (value int64, err error) {
		switch how {
		case increment:
			value, _, err = c.Add(ctx, key, 1)
		case putIfAbsent:
			value = createdValue
			_, err = c.Create(ctx, key, strconv.AppendInt(nil, value, 10))
		case deleteKeys:
			_, err = c.Delete(ctx, key)
		default:
			value = int64(h.step) * putUnit
			_, err = c.Put(ctx, key, strconv.AppendInt(nil, value, 10))
		}
		return value, err
	})

	for _, r := range replies {
		check(h.t, h.oracle.judgeWrite(how, r))
		failure = errors.Join(failure, r.err)
	}
	return failure
}

// writeAll puts every key until the cluster has acknowledged that, so that the oracle knows all values exactly.
func (h *household) writeAll(m *machine) {
	h.t.Helper()
	needs.Eventually(h.t, func() error { return h.write(m, put) })
}
