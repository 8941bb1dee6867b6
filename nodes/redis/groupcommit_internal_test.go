package redis

import (
	"bytes"
	"strings"
	"testing"

	"dht/nodes/redis/command"
	"dht/nodes/txn"
)

// Reads in order are no snapshot, so they suffice only if no unit has several keys, and no key is read twice.
func TestDelegable_HasOwnKeyForEachUnit(t *testing.T) {
	for units, want := range map[string]bool{
		"GET a; GET b; GET c":    true,
		"GET a; GET b; GET a":    false,
		"GET a; MGET b c":        false,
		"GET a; GET a; MGET b c": false,
		"GET a; GET b, GET c":    false, // a MULTI block
		"GET a; GET a, GET b":    false,
		"PING; MGET a b; GET c":  false,
	} {
		var group delegable
		for unit := range strings.SplitSeq(units, ";") {
			commands := strings.Split(unit, ",")
			group.units = append(group.units, len(commands))
			for _, text := range commands {
				group.calls = append(group.calls, newCall(&handler{keys: command.AllKeys}, bytes.Fields([]byte(text)), nil))
			}
		}

		var set txn.KeySet
		set.Add(group.keys()...)
		if got := group.hasOwnKeyForEachUnit(len(set.Keys)); got != want {
			t.Errorf("%s: got %t, want %t", units, got, want)
		}
	}
}
