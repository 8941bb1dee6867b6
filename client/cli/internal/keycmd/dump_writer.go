package keycmd

import (
	"io"
	"runtime"
)

// dumpWriter buffers the lines of a dump, and ends each write inside a line. The output of a process that is killed
// therefore cannot be mistaken for a complete dump.
type dumpWriter struct {
	out     io.Writer
	pending []byte
	begun   bool // the output is not empty
}

// Write writes one line.
func (w *dumpWriter) Write(line []byte) (int, error) {
	// The end of a line and the start of the next must go out together, or a kill could leave the output ending with a
	// complete line. A pipe takes a write of up to maxAtomic bytes whole, but may take only a part of a longer one.
	maxAtomic := 512
	if runtime.GOOS == "linux" {
		maxAtomic = 4096
	}

	// Keep space for the first byte of the next line. An empty output would look complete too.
	if w.begun && len(w.pending)+len(line) < maxAtomic {
		w.pending = append(w.pending, line...)
		return len(line), nil
	}
	w.begun = true

	body := line[:len(line)-len("}\n")]
	head := min(len(body), maxAtomic-len(w.pending))
	w.pending = append(w.pending, body[:head]...)
	if err := w.flush(); err != nil {
		return 0, err
	}
	if head < len(body) {
		if _, err := w.out.Write(body[head:]); err != nil {
			return head, err
		}
	}

	w.pending = append(w.pending, line[len(body):]...)
	return len(line), nil
}

// flush writes what was held back. Call it after the last line.
func (w *dumpWriter) flush() error {
	if len(w.pending) == 0 {
		return nil
	}
	_, err := w.out.Write(w.pending)
	w.pending = w.pending[:0]
	return err
}
