package web

import (
	"context"
	"net/http"
	"net/http/httptest"
	"testing"
	"testing/synctest"
	"time"

	"dht/client/restore"
	"dht/events"
	"dht/nodes/access"
)

func TestPlans_Limits(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var held plans
		var ids []string
		for range maxPlans + 1 {
			ids = append(ids, held.add(new(restore.Plan)))
		}
		if held.take(ids[0]) != nil {
			t.Error("the oldest plan was kept beyond the limit")
		}
		time.Sleep(planLifetime - time.Second)
		if held.take(ids[1]) == nil {
			t.Error("a plan expired early")
		}
		time.Sleep(2 * time.Second)
		if held.take(ids[2]) != nil {
			t.Error("a plan did not expire")
		}
	})
}

// Only an admin with access to all keys gets as far as the check of the parameters.
func TestRestore_Access(t *testing.T) {
	s, err := newSite(Backend{Info: func() events.Info { return events.Info{} }}, Options{}, newConnections(0))
	if err != nil {
		t.Fatal(err)
	}
	routes := map[string]string{"/v1/changes": "GET", "/v1/restore/preview": "POST", "/v1/restore/apply": "POST"}
	for user, want := range map[*access.User]int{
		{Role: access.Reader}:                     http.StatusForbidden,
		{Role: access.Writer}:                     http.StatusForbidden,
		{Role: access.Monitor}:                    http.StatusForbidden,
		{Role: access.Admin, Keys: []string{"k"}}: http.StatusForbidden,
		{Role: access.Admin}:                      http.StatusBadRequest,
	} {
		ctx := context.WithValue(t.Context(), userKey{}, user)
		for path, method := range routes {
			w := httptest.NewRecorder()
			s.ServeHTTP(w, httptest.NewRequestWithContext(ctx, method, path+"?unknown=1", nil))
			if w.Code != want {
				t.Errorf("%+v, %s: %d %s, want %d", *user, path, w.Code, w.Body, want)
			}
		}
	}
}
