package stream

import (
	"errors"
	"strings"
	"testing"

	"dht/events"
)

// TestOpen_NewerFormat: a stream that a newer program has written is refused in one line, and left as it is.
func TestOpen_NewerFormat(t *testing.T) {
	o := options(t)
	j, h := open(t, o)
	h.Put("k", "v")
	if err := j.Close(); err != nil {
		t.Fatal(err)
	}
	l := j.log
	ack, err := l.js.Publish(t.Context(), l.notes(), []byte(`{"format":99,"cluster":["three"]}`))
	if err != nil {
		t.Fatal(err)
	}
	_, err = Open(t.Context(), o)
	if !errors.Is(err, events.ErrWrongFolder) || !strings.Contains(err.Error(), "format 99") || strings.Contains(err.Error(), "\n") {
		t.Errorf("got %v", err)
	}
	info, err := l.stream.Info(t.Context())
	if err != nil || info.State.LastSeq != ack.Sequence {
		t.Errorf("the stream ends in %d, %v, and ended in %d", info.State.LastSeq, err, ack.Sequence)
	}
}
