package web

import (
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"time"

	"dht/events"
)

// Failure is the body of an error response.
type Failure struct {
	Error string      `json:"error"`
	Code  events.Code `json:"code"`
}

// reply responds with v as JSON.
func reply(w http.ResponseWriter, status int, v any) {
	body, err := json.Marshal(v)
	if err != nil {
		status = http.StatusInternalServerError
		body = []byte(`{"error":"cannot encode the response","code":"internal"}`)
	}
	w.Header().Set("Content-Type", "application/json")
	w.WriteHeader(status)
	_, _ = w.Write(append(body, '\n')) // the client may be gone
}

// fail responds with err, and the status that belongs to its code.
func fail(w http.ResponseWriter, err error) {
	if errors.Is(err, events.ErrPermission) { // from a node, for the login of a [ClientBackend]
		forbid(w, err)
		return
	}
	failWith(w, events.CodeOf(err).HTTPStatus(), err)
}

// failWith responds with err and the given status.
func failWith(w http.ResponseWriter, status int, err error) {
	code := events.CodeOf(err)
	if code == events.ErrBusy {
		w.Header().Set("Retry-After", "1")
	}
	reply(w, status, Failure{err.Error(), code})
}

const (
	sendChunk   = 64 << 10
	sendTimeout = 5 * time.Second // for each chunk
)

// send writes a value in chunks, each with a deadline, so that a slow client cannot keep the value in memory
// indefinitely.
func send(w http.ResponseWriter, r *http.Request, value []byte) {
	from := connectionOf(r)
	control := http.NewResponseController(w)
	for step := range slices.Chunk(value, sendChunk) {
		from.markProgress()
		_ = control.SetWriteDeadline(time.Now().Add(sendTimeout))
		if _, err := w.Write(step); err != nil {
			return // the client is gone
		}
	}
	_ = control.SetWriteDeadline(time.Now().Add(sendTimeout)) // for the final flush
}

// health responds to a health check with word, or with status 503 and the error.
func health(w http.ResponseWriter, word string, trouble error) {
	w.Header().Set("Content-Type", "text/plain; charset=utf-8")
	if trouble != nil {
		w.WriteHeader(http.StatusServiceUnavailable)
		fmt.Fprintln(w, trouble)
		return
	}
	fmt.Fprintln(w, word)
}
