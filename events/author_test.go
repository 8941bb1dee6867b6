package events_test

import (
	"strings"
	"testing"
	"time"

	"dht/events"
)

func TestAuthor_Columns(t *testing.T) {
	for author, want := range map[events.Author][2]string{
		"":                                {"", ""},
		"@ada":                            {"ada", ""},
		"c:1a2b3c4d@wiki":                 {"wiki", "Redis connection 1a2b"},
		"FLUSHDB:6b340d0000000001":        {"", "FLUSHDB"},
		"dht put:6b340d0000000001@admin?": {"admin (unchecked)", "dht put"},
	} {
		if login, operation := author.Columns(); [2]string{login, operation} != want {
			t.Errorf("%q: got %q and %q, want %q", author, login, operation, want)
		}
	}
}

func TestNewCommand_AnyKind(t *testing.T) {
	now := time.Unix(1_800_000_000, 0)
	for _, kind := range []string{"dht load", "", "c", "a:b@admin", "\x1b[2Jé", strings.Repeat("long", 30)} {
		a := events.NewCommand(kind, now)
		if !a.Valid() || a.Command() == "" || a.Login() != "" || !a.Began().Equal(now) {
			t.Errorf("kind %q: got %q, want a valid command without a login", kind, a)
		}
	}
}

func TestDecodeRequests_DropsInvalidAuthor(t *testing.T) {
	long := events.Author(strings.Repeat("x", 100))
	for author, kept := range map[events.Author]bool{"a:1@ada": true, long: false, "@" + long: false, "a\x1b:1": false} {
		message := events.AppendRequests(nil, events.Request{Key: []byte("k"), Author: author})
		reqs, err := events.DecodeRequestsOf(events.OpDelete, message)
		if err != nil || (reqs[0].Author != "") != kept {
			t.Errorf("%q: got %+v, %v; want kept = %v", author, reqs, err, kept)
		}
	}
}
