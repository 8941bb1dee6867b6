package importer_test

import (
	"strings"
	"testing"

	"dht/client"
	"dht/events/collection"
	"dht/nodes/database"
)

func TestRead_RedisDatabases(t *testing.T) {
	line := func(db string) string { return `{"db":` + db + `,"key":"k","type":"string","value":"v"}` + "\n" }
	checkReads(t, client.ReadOptions{}, map[string]string{
		line("15") + line("0") + line("3"): "redis-db15/k=v k=v redis-db3/k=v ?keys of Redis .* redis-db15/",

		line(database.Number(database.Count).String()): `!bad request: line 1: "k" is from database 16`,
		line("-1"): `!bad request: line 1: "k" is from database -1`,
	})

	for db := range database.Number(database.Count) {
		want := string(db.Key([]byte("k"))) + "=v"
		if got := summary(client.Read(strings.NewReader(line(db.String())), client.ReadOptions{})); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}

func TestRead_RedisCollections(t *testing.T) {
	entry := func(kind, value string) string { return `{"k":{"type":"` + kind + `","value":` + value + `}}` }
	const sorted = `k={"$dht":"zset","value":{"9":"1.5","7":"2"}}`
	const refused = "!bad request: line 1: the Redis .*"
	checkReads(t, client.ReadOptions{}, map[string]string{
		entry("hash", `{"n":1,"b":"base64:"}`):   `k={"$dht":"hash","value":{"n":"1","b":"base64:YmFzZTY0Og=="}}`,
		entry("set", `["b","a","b"]`):            `k={"$dht":"set","value":["b","a"]}`,
		entry("zset", `[["7",2.0],["9",1.5]]`):   sorted,
		entry("zset", `[["7","2"],["9","1.5"]]`): sorted,
		entry("zset", `[[2,"7"],[1.5,"9"]]`):     sorted,
		entry("zset", `{"7":2,"9":"1.5"}`):       sorted,
		entry("set", `[ ]`):                      ` ?skipped "k", which was gone when redis-dump read it`,

		entry("hash", `["a"]`):        refused + "cannot be an array",
		entry("set", `{"a":1}`):       refused + "cannot be an object",
		entry("hash", `{"a":{}}`):     refused + "is an object",
		entry("zset", `["a",1]`):      refused + "not a pair",
		entry("zset", `[[1,2]]`):      refused + "not a string",
		entry("zset", `[[null,"a"]]`): refused + "a score is not a number",

		entry("set", `["`+strings.Repeat("x", collection.MaxSize)+`"]`): refused + "at most 256 KiB",
	})
}

func TestRead_RedisExpireAt(t *testing.T) {
	var got int64
	for item, err := range client.Read(strings.NewReader(`{"k":{"type":"set","value":["a"],"expireat":2e9}}`), client.ReadOptions{}) {
		if err != nil {
			t.Fatal(err)
		}
		got = item.Expires
	}
	if got != 2e12 {
		t.Errorf("expires at %d, want 2e12", got)
	}
}
