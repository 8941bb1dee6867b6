package database_test

import (
	"testing"

	"dht/nodes/database"
)

func TestOf(t *testing.T) {
	const wiki = "redis-app-wiki/"
	for key, want := range map[string]database.DB{
		"redis-db1/k":           {Number: 1},
		"redis-db15/":           {Number: 15},
		"redis-db2/redis-db3/k": {Number: 2},
		"k":                     {},
		"redis-db1":             {},
		"redis-db0/k":           {},
		"redis-db01/k":          {},
		"redis-db16/k":          {},
		"redis-db257/k":         {},
		wiki + "0/k":            {Space: wiki},
		wiki + "15/redis-db3/k": {Space: wiki, Number: 15},
		wiki + "16/k":           {},
		wiki + "1":              {},
		wiki + "config/k":       {},
		"redis-app-/0/k":        {},
		"redis-app-w*i/0/k":     {},
		"redis-app-w{i}ki/0/k":  {},
	} {
		db := database.Of([]byte(key))
		if db != want {
			t.Errorf("%s is in database %v, want %v", key, db, want)
		}
		if back := db.Key(db.Name([]byte(key))); string(back) != key {
			t.Errorf("%s round-trips as %s", key, back)
		}
	}
}
