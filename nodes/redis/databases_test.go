package redis_test

import (
	"strings"
	"testing"

	"dht/events"
)

// transcript sends each command, and expects the reply after it. A space in a reply stands for a line break, except in
// an error, of which only the beginning is compared.
func (v *rawClient) transcript(t *testing.T, steps ...string) {
	t.Helper()
	for i := 0; i < len(steps); i += 2 {
		command, want := steps[i], steps[i+1]
		got := strings.Join(strings.Fields(v.ask(command)), " ")
		sameError := strings.HasPrefix(want, "-") && strings.HasPrefix(got, want)
		if got != want && !sameError {
			t.Errorf("%s: got %q, want %q", command, got, want)
		}
	}
}

// throughEachNode runs test on a new cluster for each node, so that its transactions are delegated and not.
func throughEachNode(t *testing.T, test func(*testing.T, *rawClient)) {
	t.Parallel()
	for _, node := range []string{"linux", "mac", "android"} {
		t.Run(node, func(t *testing.T) { test(t, connect(t, clusterOf(t, 3).addr(node))) })
	}
}

func TestDatabases_AreKeyPrefixes(t *testing.T) {
	t.Parallel()
	for _, copies := range []events.Copies{1, 3} {
		connect(t, clusterOf(t, copies).addr("mac")).transcript(t,
			"MSET k zero redis-db10/k ten", "+OK",
			"SELECT 1", "+OK",
			"GET k", "$-1",
			"RANDOMKEY", "$-1",
			"MSET k one", "+OK",
			"SETRANGE k 3 !", ":4",
			"KEYS k*", "*1 $1 k",
			"SCAN 0 MATCH k COUNT 100", "*2 $1 0 *1 $1 k",
			"RANDOMKEY", "$1 k",
			"DBSIZE", ":1",
			"COPY k k DB 2", ":1",
			"COPY k copy DB 0", ":1",
			"COPY k k DB 16", "-ERR DB index is out of range",
			"FLUSHALL", "-REFUSED",
			"FLUSHDB", "+OK",
			"SELECT 0", "+OK",
			"FLUSHDB", "-REFUSED",
			"MGET k copy redis-db1/k redis-db2/k redis-db10/k", "*5 $4 zero $4 one! $-1 $4 one! $3 ten",
		)
	}
}

func TestDatabases_InMulti(t *testing.T) {
	throughEachNode(t, func(t *testing.T, v *rawClient) {
		v.transcript(t,
			"MULTI", "+OK",
			"SELECT 1", "+QUEUED",
			"INCR k", "+QUEUED",
			"SELECT 2", "+QUEUED",
			`EVAL "return {KEYS[1], redis.call('incrby', KEYS[1], 2)}" 1 k`, "+QUEUED",
			"EXEC", "*4 +OK :1 +OK *2 $1 k :2",
			"GET k", "$1 2",

			"WATCH k", "+OK",
			"INCR k", ":3",
			"MULTI", "+OK",
			"SELECT 1", "+QUEUED",
			"EXEC", "*-1",
			"GET k", "$1 3",

			"MULTI", "+OK",
			"SELECT 1", "+QUEUED",
			"DISCARD", "+OK",
			"GET k", "$1 3",

			"MULTI", "+OK",
			"SET other v", "+QUEUED",
			"DBSIZE", "+QUEUED",
			"SELECT 1", "+QUEUED",
			"KEYS *", "+QUEUED",
			"DEL k", "+QUEUED",
			"EXEC", "*5 +OK :2 +OK *1 $1 k :1",
		)
	})
}

func TestDatabases_InScripts(t *testing.T) {
	const incrIn2 = `EVAL "redis.call('select', 2) return redis.call('incr', 'k')" 1 `
	throughEachNode(t, func(t *testing.T, v *rawClient) {
		v.transcript(t,
			incrIn2+"redis-db2/k", ":1",
			"GET redis-db2/k", "$1 1",
			"SELECT 1", "+OK",
			incrIn2+"k", "-ERR Script attempted to access a key that is not among its KEYS",
			`EVAL "return redis.call('set', KEYS[1], KEYS[1])" 1 k`, "+OK",
			"GET k", "$1 k",
		)
	})
}

// A script's own error must not be taken for a node's report that nothing was done.
func TestDelegate_ScriptErrorIsNotRetried(t *testing.T) {
	throughEachNode(t, func(t *testing.T, v *rawClient) {
		for _, code := range []events.Code{events.ErrLate, events.ErrOwnerOffline} {
			v.ask(`EVAL "redis.call('incr', KEYS[1]) return {err = ARGV[1] .. ' text'}" 1 k ` + code.RESPWord())
		}
		v.transcript(t, "GET k", "$1 2")
	})
}
