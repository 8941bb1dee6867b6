package cli_test

import (
	"bytes"
	"errors"
	"os"
	"strings"
	"testing"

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
		t.Errorf("exit status %d: %s%s", status, out, errs)
	}
	if status, out, errs := dump("--prefix", "to"); status != 0 || !strings.HasPrefix(out, to) {
		t.Errorf("with a prefix: exit status %d: %s%s", status, out, errs)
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
