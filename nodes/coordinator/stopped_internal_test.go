package coordinator

import (
	"testing"
	"time"

	"dht/events"
	"dht/events/intent"
)

func TestResolveLocally(t *testing.T) {
	clock := events.NewClock(time.Now)
	this, other := clock.Next(), clock.Next()
	set := func(value string) events.Request {
		return events.Request{Update: events.UpdateSet, Value: []byte(value), Expires: 5}
	}
	record := func(key string, transaction events.Version, state intent.State, redo events.Request) events.Record {
		in := intent.Intent{Primary: []byte("a"), Transaction: transaction, State: state,
			Undo: set("old"), Redo: redo}
		return events.Record{Key: []byte(key), Value: in.Encode(), Expires: events.IntentExpires}
	}
	committed := record("a", this, intent.Committed, set("x"))
	for name, tc := range map[string]struct {
		primary events.Record
		redo    events.Request
		want    string // empty: deleted
	}{
		"committed":           {committed, set("new"), "new"},
		"committed delete":    {committed, events.Request{Update: events.UpdateDelete}, ""},
		"committed read":      {committed, events.Request{Update: events.UpdateRead}, "old"},
		"pending":             {record("a", this, intent.Pending, set("x")), set("new"), "old"},
		"another transaction": {record("a", other, intent.Committed, set("x")), set("new"), "old"},
		"aborted":             {events.Record{Key: []byte("a"), Value: []byte("x")}, set("new"), "old"},
	} {
		tc.primary.Version = clock.Next()
		r, ok := ResolveLocally(record("b", this, intent.Pending, tc.redo), map[string]events.Record{"a": tc.primary})
		if !ok || string(r.Value) != tc.want || r.Deleted != (tc.want == "") || !r.Deleted && r.Expires != 5 {
			t.Errorf("%s: unexpected result %+v, %v", name, r, ok)
		}
		if r.IsIntent() || r.Deleted && r.Expires != 0 {
			t.Errorf("%s: %+v still has the expiry time of the intent", name, r)
		}
	}
	if r, ok := ResolveLocally(record("b", this, intent.Pending, set("new")), nil); ok {
		t.Errorf("an intent whose primary is on other nodes was resolved to %+v", r)
	}
	garbled := events.Record{Key: []byte("b"), Value: []byte("?"), Expires: events.IntentExpires}
	if r, ok := ResolveLocally(garbled, map[string]events.Record{"b": garbled}); ok {
		t.Errorf("a garbled intent was resolved to %+v", r)
	}
}

func TestResolveLocally_Staged(t *testing.T) {
	clock := events.NewClock(time.Now)
	before := events.Record{Version: clock.Next()}
	in := intent.Intent{
		Transaction: clock.Next(),
		State:       intent.Staged,
		Primary:     []byte("a"),
		Undo:        events.Request{Update: events.UpdateSet, Value: []byte("old")},
		Redo:        events.Request{Update: events.UpdateSet, Value: []byte("new")},
		Secondaries: [][]byte{[]byte("b"), []byte("c")},
	}
	locked := events.Record{Value: in.Encode(), Expires: events.IntentExpires, Version: clock.Next()}
	after := events.Record{Version: clock.Next()}

	for name, tc := range map[string]struct {
		a, c events.Record
		want string // empty: not resolved
	}{
		"all locks":             {locked, locked, "new"},
		"a secondary may lag":   {locked, before, ""},
		"the primary may lag":   {before, locked, ""},
		"the primary is absent": {events.Record{}, locked, ""},
		"aborted":               {after, locked, "old"},
	} {
		r, ok := ResolveLocally(locked, map[string]events.Record{"a": tc.a, "b": locked, "c": tc.c})
		if ok != (tc.want != "") || ok && string(r.Value) != tc.want {
			t.Errorf("%s: got %q, %v; want %q", name, r.Value, ok, tc.want)
		}
	}
}
