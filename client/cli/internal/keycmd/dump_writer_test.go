package keycmd

import (
	"math/rand/v2"
	"strings"
	"testing"
)

// writeLog records each write.
type writeLog []string

func (l *writeLog) Write(p []byte) (int, error) {
	*l = append(*l, string(p))
	return len(p), nil
}

func TestDumpWriter_NeverPausesAtTheEndOfALine(t *testing.T) {
	const pipeBuffer = 4096
	random := rand.New(rand.NewPCG(1, 2))
	for _, longest := range []int{1, 100, 3 * pipeBuffer} {
		var writes writeLog
		var dump strings.Builder
		w := dumpWriter{out: &writes}
		const lines = 5000
		for i := range lines {
			line := "{" + strings.Repeat("x", random.IntN(longest)) + "}\n"
			dump.WriteString(line)
			if n, err := w.Write([]byte(line)); n != len(line) || err != nil {
				t.Fatalf("line %d: got %d, %v", i, n, err)
			}
			if len(writes) == 0 || len(w.pending) > pipeBuffer {
				t.Fatalf("line %d: %d bytes are held back after %d writes", i, len(w.pending), len(writes))
			}
		}

		for _, text := range writes {
			if strings.HasSuffix(text, "}") || strings.HasSuffix(text, "\n") {
				t.Fatalf("a write ends with a line: %q", text)
			}
			if len(text) > pipeBuffer && strings.Contains(text, "}") {
				t.Fatalf("a pipe may cut a write of %d bytes at the end of a line", len(text))
			}
		}
		if longest <= 100 && len(writes) > lines/5 {
			t.Errorf("%d short lines take %d writes", lines, len(writes))
		}
		if err := w.flush(); err != nil || strings.Join(writes, "") != dump.String() {
			t.Errorf("the output differs from the lines: %v", err)
		}
	}
}
