package needs

import (
	"log/slog"
	"os"
	"path/filepath"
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

// LogFile opens the log of the named process for appending. The caller closes it. go test -artifacts keeps the file.
func LogFile(tb testing.TB, name string) *os.File {
	tb.Helper()
	f, err := os.OpenFile(filepath.Join(tb.ArtifactDir(), name+".log"), os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
	if err != nil {
		tb.Fatal(err)
	}
	return f
}

// PrintLogFiles prints the end of each [LogFile] if the test fails. The files share the limit of maxLog bytes. Like
// [Logger], call it before registering other cleanups.
func PrintLogFiles(tb testing.TB) {
	dir := tb.ArtifactDir()
	tb.Cleanup(func() {
		files, _ := os.ReadDir(dir)
		for _, f := range files {
			if tb.Failed() && filepath.Ext(f.Name()) == ".log" {
				text, _ := os.ReadFile(filepath.Join(dir, f.Name()))
				tb.Logf("%s ends with:\n%s", f.Name(), text[max(0, len(text)-maxLog/len(files)):])
			}
		}
	})
}
