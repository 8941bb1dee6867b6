package web

import (
	"net/http"
	"testing"

	"dht/events"
	"dht/nodes/nodetest/needs"
)

// A request that outlasts the shutdown loses its connection. Its cancellation is not reported as a server error.
func TestServer_CloseAbortsSlowRequests(t *testing.T) {
	t.Parallel()
	s, err := Listen("127.0.0.1:0", Options{Logger: needs.Logger(t)})
	if err != nil {
		t.Fatal(err)
	}
	defer s.Close()
	started, finished := make(chan struct{}), make(chan struct{})
	err = s.Serve(Backend{Ready: func() error { return nil }, Info: func() events.Info { return events.Info{} },
		NATS: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			close(started)
			<-r.Context().Done()
			fail(w, r.Context().Err())
		})})
	if err != nil {
		t.Fatal(err)
	}
	cancel := s.stop
	s.stop = func() { cancel(); <-finished } // let the response win any race with the close
	go func() {
		defer close(finished)
		if response, err := http.Get(s.URL() + "nats/varz"); err == nil {
			response.Body.Close()
			t.Errorf("got %s, want a closed connection", response.Status)
		}
	}()
	select {
	case <-started:
	case <-finished:
		t.Error("the request has not reached the handler")
	}
}
