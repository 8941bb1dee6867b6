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
	record := func(key string, transaction events.Version, committed bool, redo events.Request) events.Record {
		in := intent.Intent{Primary: []byte("a"), Transaction: transaction, Committed: committed,
			Undo: set("old"), Redo: redo}
		return events.Record{Key: []byte(key), Value: in.Encode(), Expires: events.IntentExpires}
	}
	committed := record("a", this, true, set("x"))
	for name, tc := range map[string]struct {
		primary events.Record
		redo    events.Request
		want    string // empty: deleted
	}{
		"committed":           {committed, set("new"), "new"},
		"committed delete":    {committed, events.Request{Update: events.UpdateDelete}, ""},
		"committed read":      {committed, events.Request{Update: events.UpdateRead}, "old"},
		"pending":             {record("a", this, false, set("x")), set("new"), "old"},
		"another transaction": {record("a", other, true, set("x")), set("new"), "old"},
		"aborted":             {events.Record{Key: []byte("a"), Value: []byte("x")}, set("new"), "old"},
	} {
		r, ok := ResolveLocally(record("b", this, false, tc.redo), tc.primary)
		if !ok || string(r.Value) != tc.want || r.Deleted != (tc.want == "") || !r.Deleted && r.Expires != 5 {
			t.Errorf("%s: unexpected result %+v, %v", name, r, ok)
		}
	}
	garbled := events.Record{Key: []byte("b"), Value: []byte("?"), Expires: events.IntentExpires}
	if r, ok := ResolveLocally(garbled, garbled); ok {
		t.Errorf("a garbled intent was resolved to %+v", r)
	}
}
