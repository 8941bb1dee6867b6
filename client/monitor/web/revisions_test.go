package web

import (
	"context"
	"net/http"
	"net/http/httptest"
	"testing"

	"dht/nodes/access"
)

// Only an admin with access to all keys gets as far as the check of the limit.
func TestKeyHistory_Access(t *testing.T) {
	for user, want := range map[*access.User]int{
		{Role: access.Reader}:                     http.StatusForbidden,
		{Role: access.Writer}:                     http.StatusForbidden,
		{Role: access.Monitor}:                    http.StatusForbidden,
		{Role: access.Admin, Keys: []string{"k"}}: http.StatusForbidden,
		{Role: access.Admin}:                      http.StatusBadRequest,
	} {
		for _, path := range []string{"k?limit=0", "k?limit=x", "?key64=aw&limit=51"} {
			ctx, w := context.WithValue(t.Context(), userKey{}, user), httptest.NewRecorder()
			new(site).ServeHTTP(w, httptest.NewRequestWithContext(ctx, http.MethodGet, "/v1/history/"+path, nil))
			if w.Code != want {
				t.Errorf("%+v, %s: %d %s, want %d", *user, path, w.Code, w.Body, want)
			}
		}
	}
}
