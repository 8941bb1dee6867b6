package access_test

import (
	"testing"

	"dht/events"
	"dht/events/intent"
	"dht/nodes/access"
)

// The receiver of a relayed message believes its logins, so the relaying node must sign them.
func TestUser_CheckMessage_Signs(t *testing.T) {
	for user, want := range map[*access.User]events.Author{
		nil:                                "job:1@admin?",
		{Name: "bob", Role: access.Writer}: "job:1@bob",
		{Name: "mac", Role: access.Node}:   "job:1@admin",
	} {
		claim := events.AppendRequests(nil, events.Request{Key: []byte("k"), Author: "job:1@admin"})
		message, err := user.CheckMessage(events.OpDelete, claim)
		if err != nil {
			t.Fatal(err)
		}
		if reqs, err := events.DecodeRequests(message); err != nil || reqs[0].Author != want {
			t.Errorf("user %v: got %s, %v; want the author %q", user, message, err, want)
		}
	}
}

// A writer of all keys can store any intent, which no node has signed.
func TestStoredIntent_LoginIsUnchecked(t *testing.T) {
	forged := events.Request{Update: events.UpdateDelete, Author: "job:1@admin"}
	in, _ := intent.Parse((&intent.Intent{Undo: forged, Redo: forged}).Encode())
	if in.Undo.Author != "" || in.Redo.Author != "job:1@admin?" {
		t.Errorf("got %q and %q, want no author and an unchecked one", in.Undo.Author, in.Redo.Author)
	}
}
