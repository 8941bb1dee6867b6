package nodecmd

import (
	"testing"

	"dht/configs"
)

func TestJoinedMessage_NoKeys(t *testing.T) {
	const want = "phone has joined home. It stores no keys."
	if got := joinedMessage("home", configs.Node{Name: "phone", Rule: "nothing"}); got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}
