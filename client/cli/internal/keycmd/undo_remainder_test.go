package keycmd

import (
	"bytes"
	"testing"
	"time"

	"dht/client"
	"dht/events"
)

func TestIsRemainder(t *testing.T) {
	operation := func(id string, author events.Author, second int64, prefix, keys string) client.Operation {
		return client.Operation{
			ID:        id,
			Author:    author,
			RestoreTo: time.Unix(second, 0),
			End:       time.Unix(second+2, 0),
			Prefix:    []byte(prefix),
			Keys:      bytes.Fields([]byte(keys)),
		}
	}
	few := operation("a", "c:1", 10, "s:", "s:1 s:2")
	many := operation("a", "c:1", 10, "s:", "")

	for _, test := range []struct {
		name      string
		op, other client.Operation
		want      bool
	}{
		{"other keys", few, operation("b", "c:1", 11, "s:", "s:2 s:3"), true},
		{"many keys", few, operation("b", "c:1", 11, "s:", ""), true},
		{"another prefix", many, operation("b", "c:1", 11, "t:", ""), true},
		{"only the TTL of its keys", few, operation("b", "c:1", 11, "s:2", "s:2"), false},
		{"within its prefix", many, operation("b", "c:1", 11, "s:3", "s:3"), false},
		{"itself", many, operation("a", "c:1", 10, "", ""), false},
		{"another writer", few, operation("b", "c:2", 11, "s:3", "s:3"), false},
		{"earlier", few, operation("b", "c:1", 8, "s:3", "s:3"), false},
		{"later", few, operation("b", "c:1", 12, "s:3", "s:3"), false},
	} {
		if got := isRemainder(test.other, test.op); got != test.want {
			t.Errorf("%s: isRemainder() = %v, want %v", test.name, got, test.want)
		}
	}
}
