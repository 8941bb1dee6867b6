package main

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"path/filepath"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/micro"

	"dht/configs"
	"dht/events"
	"dht/nodes/access"
)

// dht is a plain NATS client of the cluster in a file of dht init.
type dht struct {
	file  string
	nodes []configs.Node
	conn  *nats.Conn
}

// trustCluster returns the option that trusts the CA of the cluster in a file of dht init.
func trustCluster(file string) nats.Option {
	return nats.RootCAs(filepath.Join(filepath.Dir(file), "tls", "ca.pem"))
}

func (d *dht) connect(server int) error {
	c, err := configs.Load(d.file)
	if err != nil {
		return err
	}
	user, password, err := configs.LoadLogin(c.LoginFile())
	if err != nil {
		return err
	}

	d.nodes = c.Nodes
	d.conn, err = nats.Connect(c.Nodes[server].Bus, trustCluster(d.file), nats.UserInfo(user, password),
		nats.CustomInboxPrefix(access.Inbox(user)))
	return err
}

// reply has the fields of all replies that the benchmark reads.
type reply struct {
	Status, Key, Version string
	Last                 int64
	Next                 json.RawMessage
	Queues               []events.QueueInfo
}

func (d *dht) request(ctx context.Context, subject, message string) (r reply, err error) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	m, err := d.conn.RequestWithContext(ctx, subject, []byte(message))
	if err != nil {
		return r, fmt.Errorf("%s: %w", subject, err)
	}
	if failure := m.Header.Get(micro.ErrorHeader); failure != "" {
		return r, fmt.Errorf("%s: %s", subject, failure)
	}

	head, _, _ := bytes.Cut(m.Data, []byte("\n"))
	return r, json.Unmarshal(head, &r)
}

func (d *dht) commitWith(ctx context.Context, entry, key string) error {
	write := fmt.Sprintf(`{"key":%q,"update":"set","value":%q}`, key, payload)
	r, err := d.request(ctx, "dht.any.commit", entry+"\n"+write)
	if err == nil && r.Status != "stored" {
		return fmt.Errorf("the commit is %s", r.Status)
	}
	return err
}

func (d *dht) job(ctx context.Context, key string) error {
	put := fmt.Sprintf(`{"key":"jobs/%s"}`+"\n"+`{"due":0}%s`, key, payload)
	if _, err := d.request(ctx, "dht.any.put", put); err != nil {
		return err
	}
	job, err := d.request(ctx, "dht.any.take", `{"prefix":"jobs/","wait":900}`)
	if err != nil {
		return err
	}
	if job.Status != "found" {
		return errors.New("no job is due")
	}

	finish := fmt.Sprintf(`{"key":%q,"update":"delete","if":"version","before":%q}`, job.Key, job.Version)
	return d.commitWith(ctx, finish, key)
}

func (d *dht) entry(ctx context.Context, key string) error {
	return d.commitWith(ctx, fmt.Sprintf(`{"key":"log/","update":"log","value":%q}`, payload), key)
}

func (d *dht) follow(ctx context.Context) error {
	page, err := d.request(ctx, "dht.any.read", `{"prefix":"log/","limit":1}`)
	page.Next = fmt.Appendf(nil, `{"prefix":"log/","after":%d,"wait":500}`, page.Last)
	for err == nil {
		page, err = d.request(ctx, "dht.any.read", string(page.Next))
	}
	return err
}

func (d *dht) leader(ctx context.Context) (int, error) {
	for i, n := range d.nodes {
		if info, err := d.request(ctx, "dht.node."+n.Name+".info", ""); err != nil || len(info.Queues) > 0 {
			return i, err
		}
	}
	return 0, errors.New("the queue has no home")
}
