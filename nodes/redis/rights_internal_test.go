package redis

import (
	"testing"

	"dht/nodes/access"
)

// Release 0.4.0 names a limited user without sending its prefixes, so keys in another database cannot be checked.
func TestScript_DoesNotMoveWithUnknownRights(t *testing.T) {
	for tenant, want := range map[string]bool{"": true, "alice": false} {
		run := new(delegatedRun)
		run.Tenant = tenant
		if got := (&executor{caller: run}).mayMoveScript(); got != want {
			t.Errorf("a script of the tenant %q may move: %t", tenant, got)
		}
	}
}

// The connection would otherwise keep what only nodes may do, although its user is no node any more.
func TestSession_PeerAdoptsNoOtherRights(t *testing.T) {
	if (&session{peer: true}).canAdopt(&access.Account{User: access.User{Role: access.Reader}}) {
		t.Error("a node's connection goes on under another role")
	}
}
