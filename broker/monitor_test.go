package broker_test

import (
	"encoding/json"
	"net/http/httptest"
	"testing"

	"dht/broker"
)

func TestBroker_Monitor(t *testing.T) {
	b, err := broker.Open(t.Context(), broker.Options{Name: "monitored", Cluster: "c", Listen: "127.0.0.1:0"})
	if err != nil {
		t.Fatal(err)
	}
	defer b.Close()
	for path, field := range map[string]string{"/varz": "server_name", "/connz": "connections", "/routez": "routes"} {
		w := httptest.NewRecorder()
		b.Monitor().ServeHTTP(w, httptest.NewRequest("GET", path+"?auth=1", nil))
		var body map[string]any
		if err := json.Unmarshal(w.Body.Bytes(), &body); err != nil || w.Code != 200 {
			t.Errorf("%s: got %d, %v: %s; want 200 and JSON", path, w.Code, err, w.Body)
		}
		if _, found := body[field]; !found {
			t.Errorf("%s lacks the field %s: %s", path, field, w.Body)
		}
		if origin := w.Header().Get("Access-Control-Allow-Origin"); origin != "" {
			t.Errorf("%s allows the origin %s, want none", path, origin)
		}
	}
	for _, path := range []string{"/jsz", "/accountz", "/"} {
		w := httptest.NewRecorder()
		b.Monitor().ServeHTTP(w, httptest.NewRequest("GET", path, nil))
		if w.Code != 404 {
			t.Errorf("%s: got status %d, want 404", path, w.Code)
		}
	}
}
