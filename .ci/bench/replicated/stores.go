package main

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"github.com/nats-io/nats.go"
	etcd "go.etcd.io/etcd/client/v3"

	"dht/client"
	"dht/client/bench"
	"dht/configs"
)

const timeout = 10 * time.Second

// labels name each store in the chart, and say what it runs with. Only dht-init and dht-any have TLS and users.
var labels = map[string]string{
	"dht-init":       "dht: TLS, users, history",
	"dht":            "dht: none of those",
	"dht-redis":      "dht: Redis protocol",
	"dht-broadcast":  "dht: broadcast by a plain NATS client",
	"dht-any":        "dht: dht.any by a plain NATS client, with TLS and users",
	"jetstream-sync": "JetStream KV, syncing",
	"jetstream":      "JetStream KV, default",
	"etcd":           "etcd",
	"valkey":         "Valkey, syncing",
}

type store struct {
	bench.Store
	commit func(ctx context.Context, keys []string, value string) error // sets all keys atomically; may be nil
	name   string
	copies int
	rounds map[bench.Op][]bench.Measured
}

// caveat says in which way the store's op guarantees less than that of dht, or returns "". It assumes the configuration
// that ../peers gives the store.
func (s *store) caveat(op bench.Op) string {
	switch {
	case op == bench.Put && s.name == "jetstream":
		return "replies before syncing"
	case s.copies == 1:
	case op == bench.Put && s.name == "valkey":
		return "replies before replicating"
	case op == bench.Get && s.name == "valkey":
		return "may be stale after failover"
	case op == bench.Get && strings.HasPrefix(s.name, "jetstream"): // any replica answers a bucket's gets
		return "may be stale"
	}
	return ""
}

// open connects to the store that an argument of the form NAME/COPIES=ADDRESS names. For dht-init and dht-any, ADDRESS
// is the path of a cluster file. A suffix of NAME, after a colon, tells builds apart. The connection lasts until the
// program exits.
func open(ctx context.Context, arg string) (s *store, err error) {
	what, addr, _ := strings.Cut(arg, "=")
	name, copies, _ := strings.Cut(what, "/")
	s = &store{name: name, rounds: map[bench.Op][]bench.Measured{}}
	if s.copies, _ = strconv.Atoi(copies); s.copies != 1 && s.copies != 3 {
		return nil, errors.New("use 1 or 3 copies, as in dht/3=127.0.0.1:4222")
	}

	switch kind, _, _ := strings.Cut(name, ":"); kind {
	case "dht":
		var c bench.Cluster
		c.Client, err = client.Connect(client.Options{Servers: []string{"nats://" + addr}})
		s.Store = c
	case "dht-init":
		var c bench.Cluster
		c.Client, err = connectSecured(addr)
		s.Store = c
	case "dht-any":
		var r requester
		r, err = newRequester(addr)
		s.Store = r
		s.commit = r.commit
	case "dht-redis":
		err = s.openRedis(ctx, strings.Split(addr, ","))
	case "dht-broadcast":
		s.Store, err = newBroadcaster(addr, s.copies)
	case "jetstream", "jetstream-sync":
		s.Store, err = openBucket(ctx, addr, s.copies)
	case "etcd":
		var e etcdStore
		e.kv, err = etcd.NewFromURLs(strings.Split(addr, ","))
		s.Store = e
		s.commit = e.commit
	case "valkey":
		s.Store, err = bench.NewRedis(ctx, addr, timeout)
	default:
		err = errors.New("unknown store: use dht, dht-init, dht-any, dht-redis, dht-broadcast, " +
			"jetstream, jetstream-sync, etcd or valkey")
	}

	if err == nil && *txn && s.commit == nil {
		err = errors.New("with -txn, use dht-any, dht-redis or etcd")
	}
	return s, err
}

// connectSecured connects to the cluster in a file of dht init.
func connectSecured(file string) (*client.Client, error) {
	o, err := securedOptions(file)
	if err != nil {
		return nil, err
	}
	return client.Connect(o)
}

// securedOptions returns the first node's address, the CA and the admin's login of the cluster in a file of dht init.
func securedOptions(file string) (o client.Options, err error) {
	c, err := configs.Load(file)
	if err != nil {
		return o, err
	}
	ca, err := os.ReadFile(filepath.Join(c.TLSFolder(), "ca.pem"))
	if err != nil {
		return o, err
	}

	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(ca)
	o = client.Options{Servers: []string{"nats://" + c.Nodes[0].Bus}, TLS: &tls.Config{RootCAs: roots}}
	o.User, o.Password, err = configs.LoadLogin(c.LoginFile())
	return o, err
}

// openBucket connects to JetStream. For TLS, a comma and the CA's file follow the address.
func openBucket(ctx context.Context, addr string, replicas int) (bench.Store, error) {
	var opts []nats.Option
	addr, ca, isSecured := strings.Cut(addr, ",")
	if isSecured {
		opts = append(opts, nats.RootCAs(ca))
	}
	conn, err := nats.Connect("nats://"+addr, opts...)
	if err != nil {
		return nil, err
	}

	for tries := 50; ; tries-- { // the third server may not have joined yet
		bucket, err := bench.NewJetStream(ctx, conn, replicas, timeout)
		if err == nil || tries == 0 {
			return bucket, err
		}
		time.Sleep(200 * time.Millisecond)
	}
}

type etcdStore struct{ kv *etcd.Client }

func (e etcdStore) Put(ctx context.Context, key, value []byte) error {
	_, err := e.kv.Put(ctx, string(key), string(value))
	return err
}

func (e etcdStore) Get(ctx context.Context, key []byte) ([]byte, error) {
	r, err := e.kv.Get(ctx, string(key))
	if err != nil || len(r.Kvs) == 0 {
		return nil, err
	}
	return r.Kvs[0].Value, nil
}

func (e etcdStore) Delete(ctx context.Context, key []byte) error {
	_, err := e.kv.Delete(ctx, string(key))
	return err
}
