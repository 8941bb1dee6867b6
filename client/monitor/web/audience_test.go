package web

import (
	"testing"

	"dht/client/monitor"
	"dht/events"
	"dht/nodes/access"
)

// A user with some keys learns no other key from the line of a transaction.
func TestAudience_Commit(t *testing.T) {
	alice := &access.User{Name: "alice", Role: access.Writer, Keys: []string{"alice/"}}
	for _, tt := range []struct {
		second, cause string
		want          bool
	}{
		{"alice/b", "", true},
		{"bob/b", "", false},
		{"alice/b", `"bob/b" is locked`, false},
	} {
		line := monitor.Line{Op: events.OpCommit, Key: []byte("alice/a"), Cause: tt.cause}
		line.Commit = &events.CommitSummary{}
		line.Commit.Add([]byte(tt.second), events.StatusStored)
		if a := audienceOf(line); a.includes(alice) != tt.want || !a.includes(nil) {
			t.Errorf("%+v: alice sees it: %v, an admin: %v", tt, a.includes(alice), a.includes(nil))
		}
	}
}
