package database_test

import (
	"testing"

	"dht/nodes/redis/database"
)

func TestOf(t *testing.T) {
	for key, want := range map[string]database.Number{
		"redis-db1/k":           1,
		"redis-db15/":           15,
		"redis-db2/redis-db3/k": 2,
		"k":                     0,
		"redis-db1":             0,
		"redis-db0/k":           0,
		"redis-db01/k":          0,
		"redis-db16/k":          0,
		"redis-db257/k":         0,
	} {
		db := database.Of([]byte(key))
		if db != want {
			t.Errorf("%s is in database %d, want %d", key, db, want)
		}
		if back := db.Key(db.Name([]byte(key))); string(back) != key {
			t.Errorf("%s round-trips as %s", key, back)
		}
	}
}
