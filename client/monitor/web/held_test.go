package web

import (
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"dht/events"
	"dht/nodes/access"
)

// An EventSource reconnects after a stream has ended, but never after another status than 200.
func TestUnauthorized_HeldLoginKeepsAnEventSource(t *testing.T) {
	for _, c := range []struct {
		accept string
		err    error
		want   int
	}{
		{"text/event-stream", access.ErrHeld, http.StatusOK},
		{"*/*", access.ErrHeld, http.StatusServiceUnavailable},
		{"text/event-stream", events.ErrPermission, http.StatusUnauthorized},
	} {
		w, r := httptest.NewRecorder(), httptest.NewRequest(http.MethodGet, "/v1/events", nil)
		r.Header.Set("Accept", c.accept)
		unauthorized(w, r, c.err)
		reconnects := w.Header().Get("Content-Type") == "text/event-stream" && strings.Contains(w.Body.String(), "\nretry: ")
		if w.Code != c.want || reconnects != (c.want == http.StatusOK) {
			t.Errorf("%v with Accept %s: got %d %q", c.err, c.accept, w.Code, w.Body)
		}
	}
}
