package redis_test

import (
	"os"
	"testing"

	"dht/events"
	"dht/nodes/store"
)

// TestFormat_Released checks that the collections and databases that release 0.5.0 has stored keep their meaning.
func TestFormat_Released(t *testing.T) {
	dir := t.TempDir()
	if err := os.CopyFS(dir, os.DirFS("../store/testdata/cluster/6a631e1")); err != nil {
		t.Fatal(err)
	}

	values := map[string]string{}
	err := store.Dump(dir, store.Options{}, func(r events.Record) error {
		values[string(r.Key)] = string(r.Value)
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}

	throughEachNode(t, func(t *testing.T, v *rawClient) {
		for key, value := range values {
			v.doArgs("SET", key, value)
		}
		v.expect(t,
			"HGETALL hash", "*4 $4 name $3 Ada $3 pic $2 \xff\x00",
			"SMEMBERS set", "*2 $1 a $1 b",
			"ZRANGE zset 0 -1 WITHSCORES", "*4 $1 a $3 1.5 $1 b $3 inf",
			"SELECT 1", "+OK",
			"GET greeting", "$3 one")
	})
}
