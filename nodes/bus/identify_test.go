package bus_test

import (
	"testing"

	"dht/events"
)

// While a client watches, all events caused by one request have the same request ID: the one that the request gave, or
// one derived from its reply subject.
func TestServer_AnswersNameTheirRequest(t *testing.T) {
	if testing.Short() {
		t.Skip("slow")
	}
	t.Parallel()
	conn, _ := serveThree(t)
	stream := listen(t, conn)
	repliesByNode(t, conn, "dht.put", `{"key":"lamp","value":"unwatched"}`, 3)
	if _, e := stream.next(); e.Type != events.EventPut || len(e.Request) > 0 {
		t.Errorf("without a watcher: got %s with request ID %q, want a put without an ID", e.Type, e.Request)
	}
	repliesByNode(t, conn, "dht.watch", "", 3)
	ids := map[string]bool{}
	for _, request := range []string{`{"key":"lamp","value":"a"}`, `{"key":"lamp","value":"b"}`, `{"key":"lamp","value":"c","id":"mine"}`} {
		repliesByNode(t, conn, "dht.put", request, 3)
		_, first := stream.next()
		id := string(first.Request)
		if id == "" || ids[id] {
			t.Errorf("%s has the ID %q, want one that differs from the %d earlier ones", request, id, len(ids))
		}
		ids[id] = true
		for range 3 { // the put event and three answers make four
			if _, e := stream.next(); string(e.Request) != id {
				t.Errorf("%s: %s event from %s has request ID %q, want %q", request, e.Type, e.Node, e.Request, id)
			}
		}
	}
	if !ids["mine"] {
		t.Errorf("got IDs %v, want mine among them", ids)
	}
}
