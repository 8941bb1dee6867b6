package bench

import (
	"bytes"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/nats-io/nats.go"

	"dht/client"
	"dht/events"
)

// Raw is a [Store] that measures the bus alone: the NATS servers, without the work of the nodes. It broadcasts copies
// of real requests to [Responder]s that do no work, and waits for the answer of the key's owner.
type Raw struct {
	conn    *nats.Conn
	subject string
	owner   func(key []byte) string
	payload map[Op][]byte
	value   []byte
	timeout time.Duration
	inbox   string // includes the trailing dot
	sub     *nats.Subscription

	mu    sync.Mutex // guards the fields below
	calls map[uint64]chan struct{}
	last  uint64
}

var _ Store = (*Raw)(nil)

var errNoAnswer = errors.New("no answer from a responder")

// NewRaw captures sample messages by putting and getting a key. It returns one responder per node. The caller must
// start them and then call [Raw.Meet].
func NewRaw(ctx context.Context, b *Bus, k *Keys) (*Raw, []Responder, error) {
	nodes, err := b.Client.Status(ctx)
	if err != nil {
		return nil, nil, err
	}
	m, err := b.Client.Map(ctx)
	if err != nil {
		return nil, nil, err
	}

	broadcaster := b.Client.Share(client.Options{Route: client.RouteBroadcast, Timeout: b.Timeout})
	defer broadcaster.Close()
	key := k.names[0]
	through := Cluster{broadcaster}
	put, err := b.sample(ctx, Put, key, func() error { return through.Put(ctx, key, k.value) })
	if err != nil {
		return nil, nil, err
	}
	get, err := b.sample(ctx, Get, key, func() error {
		_, err := through.Get(ctx, key)
		return err
	})
	if err != nil {
		return nil, nil, err
	}

	// The subject is random, so that only these responders receive the requests, and no node.
	r := &Raw{conn: b.Conn, subject: "bench-" + strings.ToLower(rand.Text()[:8]), value: k.value, timeout: b.Timeout,
		payload: map[Op][]byte{Put: put.payload, Get: get.payload}, inbox: b.Conn.NewInbox() + ".",
		calls: map[uint64]chan struct{}{},
		owner: func(key []byte) string {
			var buf [1]int
			return m.NodeName(m.Owners(key, buf[:0])[0])
		}}
	r.sub, err = b.Conn.Subscribe(r.inbox+"*", r.receive)
	if err != nil {
		return nil, nil, fmt.Errorf("subscribe to an inbox: %w", err)
	}

	var responders []Responder
	for _, n := range nodes {
		servers := b.Conn.Servers() // external servers, shared by the nodes
		if bus := n.Info.Addresses.Bus; bus != "" {
			servers = []string{"nats://" + bus}
		}
		responders = append(responders, Responder{Node: n.Name, Servers: servers, Subject: r.subject,
			Replies: map[Op][]byte{Put: put.reply, Get: get.reply}, Refuse: map[Op][]byte{Put: put.refusal, Get: get.refusal}})
	}
	return r, responders, nil
}

// Meet waits until every responder answers. Subscriptions take a moment to propagate between servers.
func (r *Raw) Meet(ctx context.Context, responders []Responder) error {
	for _, node := range responders {
		err := errNoAnswer
		for end := time.Now().Add(r.timeout); errors.Is(err, errNoAnswer) && time.Now().Before(end); {
			err = r.send(ctx, Get, node.Node, meetTimeout)
		}
		if err != nil {
			return fmt.Errorf("%s: %w", node.Node, err)
		}
	}
	return nil
}

// meetTimeout is how long Meet waits for an answer before it repeats its request.
const meetTimeout = 50 * time.Millisecond

// Close unsubscribes. It leaves the client's connection open.
func (r *Raw) Close() error { return r.sub.Unsubscribe() }

// Put sends a put and waits for the owner's answer.
func (r *Raw) Put(ctx context.Context, key, _ []byte) error { return r.request(ctx, Put, key) }

// Get sends a get, waits for the owner's answer, and returns the benchmark's fixed value.
func (r *Raw) Get(ctx context.Context, key []byte) ([]byte, error) {
	return r.value, r.request(ctx, Get, key)
}

// Delete does nothing, since nothing is stored.
func (r *Raw) Delete(context.Context, []byte) error { return nil }

func (r *Raw) request(ctx context.Context, op Op, key []byte) error {
	return r.send(ctx, op, r.owner(key), r.timeout)
}

// send publishes the sample request for op, and waits for the responder of owner. The number in the reply subject leads
// the answer back to this call.
func (r *Raw) send(ctx context.Context, op Op, owner string, timeout time.Duration) error {
	answered := make(chan struct{}, 1)
	r.mu.Lock()
	r.last++
	id := r.last
	r.calls[id] = answered
	r.mu.Unlock()
	defer func() {
		r.mu.Lock()
		delete(r.calls, id)
		r.mu.Unlock()
	}()

	err := r.conn.PublishMsg(&nats.Msg{Subject: r.subject + "." + string(op) + "." + owner,
		Reply: r.inbox + strconv.FormatUint(id, 36), Data: r.payload[op]})
	if err != nil {
		return fmt.Errorf("request to the responders: %w", err)
	}

	select {
	case <-answered:
		return nil
	case <-time.After(timeout):
		return errNoAnswer
	case <-ctx.Done():
		return ctx.Err()
	}
}

// refused identifies the answer of a node that does not own the key.
var refused = []byte(`"status":"` + events.StatusNotStored + `"`)

// receive wakes the call that an answer belongs to, if the answer is the owner's. It does not parse the answer, and
// looks for the status only near its beginning.
func (r *Raw) receive(m *nats.Msg) {
	if bytes.Contains(m.Data[:min(len(m.Data), 128)], refused) {
		return
	}
	id, err := strconv.ParseUint(strings.TrimPrefix(m.Subject, r.inbox), 36, 64)
	if err != nil {
		return
	}

	r.mu.Lock()
	answered := r.calls[id]
	r.mu.Unlock()
	if answered != nil {
		answered <- struct{}{}
	}
}
