package pubsub

import (
	"bytes"
	"testing"
)

func TestCheckEvents(t *testing.T) {
	for name, isRefused := range map[string]bool{
		"__keyevent@0__:hset":    true,
		"__keyevent@*__:incrby":  true,
		"__keyevent@*:zadd":      true,
		"__keyevent@0__:set":     false,
		"__keyevent@0__:evicted": false, // no key is ever evicted
		"__keyevent@0__:*":       false,
		"__keyevent@0__:":        false,
		"__keyspace@0__:hset":    false,
		"news:hset":              false,

		"__keyevent@0__:hset __keyevent@0__:hdel": true,
		"__keyevent@0__:hset __keyevent@0__:del":  false,
	} {
		if err := CheckEvents(bytes.Fields([]byte(name))); (err != nil) != isRefused {
			t.Errorf("%s: got %v, want a refusal = %v", name, err, isRefused)
		}
	}
}
