package redis_test

import (
	"log/slog"
	"testing"

	"dht/nodes/nodetest"
	"dht/nodes/redis/redistest"
)

func TestServer_WarnsOfOtherTypes(t *testing.T) {
	for _, command := range []string{"lpush tags a", `EVAL "redis.pcall('lpush',KEYS[1],'a')" 1 tags`} {
		var log logBuffer
		o := redistest.Options{Logger: slog.New(slog.NewTextHandler(&log, nil))}
		v := connect(t, serve(t, nodetest.NewCluster(t, nodetest.Three(1, 1)), o).addr("mac"))
		for _, sent := range []string{"SECRET", command, command} {
			v.do(sent)
		}
		if named, secret := log.count("command=LPUSH"), log.count("SECRET"); named != 1 || secret != 0 {
			t.Errorf("after %s the log has LPUSH %d times and the unknown word %d times, want 1 and 0",
				command, named, secret)
		}
	}
}
