package cli_test

import (
	"bytes"
	"errors"
	"os"
	"strings"
	"testing"

	"dht/client"
	"dht/client/cli"
	"dht/events"
	"dht/nodes/store"
)

// TestDump_Intents dumps the directory of a node that was killed before a transfer from "from" to "to" had committed.
func TestDump_Intents(t *testing.T) {
	dir := t.TempDir()
	if err := os.CopyFS(dir, os.DirFS(repository(t, "nodes/store/testdata/cluster/6bc8116"))); err != nil {
		t.Fatal(err)
	}
	dump := func(args ...string) (status int, out, errs string) {
		var stdout, stderr bytes.Buffer
		status = cli.Run(t.Context(), append([]string{"dump", "--data", dir}, args...), nil, &stdout, &stderr)
		return status, stdout.String(), stderr.String()
	}
	const from, to = `{"key":"from","value":"100","version"`, `{"key":"to","value":"0","version"`
	if status, out, errs := dump(); status != 0 || !strings.Contains(out, from) || !strings.Contains(out, to) {
		t.Errorf("exit status %d: %s%s, want status 0 and the values before the transfer", status, out, errs)
	}
	if status, out, errs := dump("--prefix", "to"); status != 0 || !strings.HasPrefix(out, to) {
		t.Errorf("with a prefix: exit status %d: %s%s, want status 0", status, out, errs)
	}

	var both strings.Builder
	cli.Run(t.Context(), []string{"dump", "--data", dir}, nil, &both, &both)
	if !strings.Contains(both.String(), "}\nresolved ") {
		t.Errorf("with 2>&1, the note does not follow the last line: %s", &both)
	}

	forget(t, dir, "from") // as on a node that does not own the primary key
	status, out, errs := dump()
	if status == 0 || !strings.Contains(errs, `: "to";`) || strings.Contains(out, `{"key":"to"`) ||
		!strings.Contains(out, `{"key":"greeting"`) || !strings.Contains(out, `{"dht_dump_incomplete":true`) {
		t.Errorf("without the primary: exit status %d: %s%s", status, out, errs)
	}
}

// forget removes a key from a data directory.
func forget(t *testing.T, dir, key string) {
	t.Helper()
	report, err := store.Check(dir, store.Options{})
	if err != nil {
		t.Fatal(err)
	}
	j, err := store.Open(dir, store.Options{Owner: report.Owner})
	if err != nil {
		t.Fatal(err)
	}
	done := make(chan error, 1)
	drop := func(events.Record) (events.Record, bool) { return events.Record{Key: []byte(key)}, true }
	j.Apply([]events.Change{{Key: []byte(key), Decide: drop}}, func(err error) { done <- err })
	if err := errors.Join(<-done, j.Close()); err != nil {
		t.Fatal(err)
	}
}

// outputRecorder records the whole output after each write, which is what a kill at that moment would leave.
type outputRecorder []string

func (s *outputRecorder) Write(p []byte) (int, error) {
	*s = append(*s, (*s)[len(*s)-1]+string(p))
	return len(p), nil
}

func TestDump_Killed(t *testing.T) {
	dir := t.TempDir()
	if err := os.CopyFS(dir, os.DirFS(repository(t, "nodes/store/testdata/folders/3f4739c/stopped"))); err != nil {
		t.Fatal(err)
	}
	outputs := outputRecorder{""}
	if status := cli.Run(t.Context(), []string{"dump", "--data", dir}, nil, &outputs, t.Output()); status != 0 {
		t.Fatalf("exit status %d, want status 0", status)
	}
	read := func(text string, o client.ReadOptions) (keys int, _ error) {
		for _, err := range client.Read(strings.NewReader(text), o) {
			if err != nil {
				return keys, err
			}
			keys++
		}
		return keys, nil
	}
	last := len(outputs) - 1
	for _, text := range []string{outputs[last], strings.TrimSpace(outputs[last])} {
		if keys, err := read(text, client.ReadOptions{}); keys != 16 || err != nil {
			t.Errorf("the complete dump has %d keys: %v", keys, err)
		}
	}
	for _, text := range outputs[1:last] {
		if _, err := read(text, client.ReadOptions{}); err == nil || !strings.Contains(err.Error(), "--allow-incomplete") {
			t.Errorf("got %v for:\n%s, want an error that suggests --allow-incomplete", err, text)
		}
		warned := false
		keys, err := read(text, client.ReadOptions{AllowIncomplete: true, Warn: func(string) { warned = true }})
		if keys != strings.Count(text, "\n") || err != nil || !warned {
			t.Errorf("got %d keys, %v, warned %v for:\n%s; want every line and a warning", keys, err, warned, text)
		}
	}
}
