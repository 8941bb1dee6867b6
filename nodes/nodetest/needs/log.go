package needs

import (
	"log/slog"
	"sync"
	"testing"
)

// maxLog is how many bytes from the end of a log a failed test prints.
const maxLog = 32 << 10

// Logger returns a logger whose output is printed if the test fails. Call it before registering the cleanup that
// stops the nodes, so that the output includes their shutdown.
func Logger(tb testing.TB) *slog.Logger {
	w := new(logTail)
	tb.Cleanup(func() {
		w.mu.Lock()
		defer w.mu.Unlock()
		if tb.Failed() && len(w.text) > 0 {
			tb.Logf("the log of the nodes ends with:\n%s", w.text)
		}
	})
	return slog.New(slog.NewTextHandler(w, nil))
}

// logTail keeps the last maxLog bytes written to it.
type logTail struct {
	mu   sync.Mutex
	text []byte
}

func (w *logTail) Write(p []byte) (int, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.text = append(w.text, p...)
	w.text = w.text[max(0, len(w.text)-maxLog):]
	return len(p), nil
}
