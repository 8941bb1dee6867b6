package nodecmd

import (
	"path/filepath"
	"testing"

	"dht/nodes/access"
	"dht/nodes/redis/local"
)

func TestRedisLogin_SocketURLNamesTheDatabase(t *testing.T) {
	socket := local.Addr(filepath.Join(t.TempDir(), "redis.sock"))
	for prefix, want := range map[string]string{"redis-db2/": "db=2", "app/": ""} {
		login := newRedisLogin(access.User{Name: "app", Keys: []string{prefix}}, "secret")
		if got := login.localURL(socket); got.RawQuery != want {
			t.Errorf("%s: got %s, want the query %q", prefix, got, want)
		}
	}
}
