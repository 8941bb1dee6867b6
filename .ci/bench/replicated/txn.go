package main

import (
	"cmp"
	"context"
	"fmt"
	"net"
	"time"

	etcd "go.etcd.io/etcd/client/v3"

	"dht/client/bench"
	"dht/nodes/redis/redistest"
)

// This file has the workload of the flag -txn, in which each request is a transaction that writes five new keys. etcd
// gets a Txn, a store with the Redis protocol gets MULTI and EXEC, and dht-any a commit.

const opCommit bench.Op = "commit"

// commitKeys returns the five new keys of commit i.
func commitKeys(round, i int) (keys []string) {
	for k := range 5 {
		keys = append(keys, fmt.Sprintf("bench/%d/%d/%d", round, i, k))
	}
	return keys
}

func (e etcdStore) commit(ctx context.Context, keys []string, value string) error {
	var puts []etcd.Op
	for _, key := range keys {
		puts = append(puts, etcd.OpPut(key, value))
	}
	_, err := e.kv.Txn(ctx).Then(puts...).Commit()
	return err
}

// openRedis connects s to the nodes at addrs by the Redis protocol. It spreads the connections for commits over the
// nodes. Puts and gets go to the first node.
func (s *store) openRedis(ctx context.Context, addrs []string) (err error) {
	pool := make(redisPool, *callers)
	for i := range *callers {
		conn, err := net.DialTimeout("tcp", addrs[i%len(addrs)], timeout)
		if err != nil {
			return err
		}
		pool <- conn
	}

	s.commit = pool.commit
	s.Store, err = bench.NewRedis(ctx, addrs[0], timeout)
	return err
}

// redisPool has a connection for each caller, because a node would group the transactions of a shared one.
type redisPool chan net.Conn

func (p redisPool) commit(_ context.Context, keys []string, value string) error {
	commands := [][]string{{"MULTI"}}
	for _, key := range keys {
		commands = append(commands, []string{"SET", key, value})
	}
	commands = append(commands, []string{"EXEC"})

	conn := <-p
	defer func() { p <- conn }()
	_ = conn.SetDeadline(time.Now().Add(timeout))
	replies, err := redistest.Pipeline(conn, commands...)
	if err != nil {
		_ = conn.Close() // late replies must not count for the next commit
	}
	for _, reply := range replies {
		err = cmp.Or(err, reply.Err)
	}
	return err
}
