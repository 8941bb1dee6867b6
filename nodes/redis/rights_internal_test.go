package redis

import (
	"testing"

	"dht/nodes/access"
)

// The connection would otherwise keep what only nodes may do, although its user is no node any more.
func TestSession_PeerAdoptsNoOtherRights(t *testing.T) {
	if (&session{peer: true}).canAdopt(&access.Account{Role: access.Reader}) {
		t.Error("a node's connection goes on under another role")
	}
}
