package main

import (
	"bytes"
	"context"
	"fmt"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/micro"

	"dht/nodes/access"
)

// requester is a plain NATS client, without dht's library, that sends each request to dht.any. Keys and the values of
// commits must be printable ASCII.
type requester struct{ conn *nats.Conn }

// newRequester connects to the first node of the cluster in a file of dht init.
func newRequester(file string) (requester, error) {
	o, err := securedOptions(file)
	if err != nil {
		return requester{}, err
	}
	conn, err := nats.Connect(o.Servers[0], nats.Secure(o.TLS), nats.UserInfo(o.User, o.Password),
		nats.CustomInboxPrefix(access.Inbox(o.User)))
	return requester{conn}, err
}

func (r requester) Put(ctx context.Context, key, value []byte) error {
	_, err := r.request(ctx, "dht.any.put", fmt.Appendf(nil, "{\"key\":%q}\n%s", key, value))
	return err
}

func (r requester) Get(ctx context.Context, key []byte) ([]byte, error) {
	return r.request(ctx, "dht.any.get", fmt.Appendf(nil, `{"key":%q}`, key))
}

func (r requester) Delete(ctx context.Context, key []byte) error {
	_, err := r.request(ctx, "dht.any.delete", fmt.Appendf(nil, `{"key":%q}`, key))
	return err
}

func (r requester) commit(ctx context.Context, keys []string, value string) error {
	var message []byte
	for _, key := range keys {
		message = fmt.Appendf(message, "{\"key\":%q,\"update\":\"set\",\"size\":%d}\n%s", key, len(value), value)
	}
	_, err := r.request(ctx, "dht.any.commit", message)
	return err
}

// request returns the value in the reply.
func (r requester) request(ctx context.Context, subject string, message []byte) ([]byte, error) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	reply, err := r.conn.RequestWithContext(ctx, subject, message)
	if err != nil {
		return nil, err
	}
	if failure := reply.Header.Get(micro.ErrorHeader); failure != "" {
		return nil, fmt.Errorf("%s: %s", subject, failure)
	}

	_, value, _ := bytes.Cut(reply.Data, []byte("\n"))
	return value, nil
}
