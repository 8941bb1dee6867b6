package keycmd

import (
	"bytes"
	"io"
)

// lineEnd ends each line of a dump.
const lineEnd = "}\n"

// dumpWriter holds back the end of each line until the next line begins. The output of a process that is killed
// therefore ends inside an object, and cannot be mistaken for a complete dump.
type dumpWriter struct {
	out     io.Writer
	pending []byte
}

// Write writes one line.
func (w *dumpWriter) Write(line []byte) (int, error) {
	// The end of the previous line and the start of this one must go out together, or a kill could leave the output
	// ending with a complete line. A pipe takes a write of up to maxAtomic bytes whole, but may take only a part of a
	// longer one.
	const maxAtomic = 512

	body := bytes.TrimSuffix(line, []byte(lineEnd))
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
