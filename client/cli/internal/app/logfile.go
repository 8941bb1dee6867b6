package app

import (
	"io"
	"os"

	"dht/configs"
)

// LogFileVariable is the environment variable that names the file to which stderr is appended, so that the process can
// bound its size. dht service sets it for launchd, which does not rotate logs.
const LogFileVariable = "DHT_LOG_FILE"

// maxLogSize is the size at which a log is rotated.
const maxLogSize = 5 << 20

// rotatingLog is a writer whose output ends up in the file at path.
type rotatingLog struct {
	io.Writer
	path string
}

func (l rotatingLog) Write(p []byte) (int, error) {
	l.rotate()
	return l.Writer.Write(p)
}

// rotate copies a full log to a second file, and empties the log. Renaming would not work, because stderr would keep
// writing to the renamed file.
func (l rotatingLog) rotate() {
	if info, err := os.Stat(l.path); err != nil || info.Size() < maxLogSize {
		return
	}
	if text, err := os.ReadFile(l.path); err == nil {
		_ = configs.WriteFile(l.path+".1", text) // on a full disk, truncating matters more
	}
	_ = os.Truncate(l.path, 0)
}

// logOutput returns the writer for logs.
func (a *App) logOutput() io.Writer {
	l := rotatingLog{a.Err, os.Getenv(LogFileVariable)}
	if l.path == "" {
		return a.Err
	}
	// Rotate now as well. A node that fails to start writes its error directly to stderr, and never calls Write.
	l.rotate()
	return l
}
