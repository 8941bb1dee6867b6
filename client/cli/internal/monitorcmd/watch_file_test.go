package monitorcmd

import (
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"dht/client"
	"dht/client/cli/internal/app"
	"dht/client/cli/internal/term"
	"dht/events"
)

// writerFixture has a fileWriter whose writes fail while its directory is moved away.
type writerFixture struct {
	*fileWriter
	t      *testing.T
	stderr strings.Builder
}

func newWriterFixture(t *testing.T) *writerFixture {
	file, err := openSharedFile(filepath.Join(t.TempDir(), "app.conf"))
	if err != nil {
		t.Fatal(err)
	}

	f := &writerFixture{t: t}
	a := &app.App{Out: term.New(io.Discard), Err: term.New(&f.stderr)}
	f.fileWriter = &fileWriter{app: a, file: file}
	return f
}

func (f *writerFixture) must(err error) {
	f.t.Helper()
	if err != nil {
		f.t.Fatal(err)
	}
}

func (f *writerFixture) put(value string) error {
	return f.change(f.t.Context(), client.Change{Type: events.EventPut, Value: []byte(value)})
}

func (f *writerFixture) moveAway() (moveBack func()) {
	dir := filepath.Dir(f.file.path)
	f.must(os.Rename(dir, dir+".away"))
	return func() { f.must(os.Rename(dir+".away", dir)) }
}

func TestFileWriter_Retry(t *testing.T) {
	for name, tc := range map[string]struct {
		meanwhile client.Change // follows the put that has failed
		want      string
		writes    int
	}{
		"a newer value": {client.Change{Type: events.EventPut, Value: []byte("three")}, "three", 2},
		"the old value": {client.Change{Type: events.EventPut, Value: []byte("one")}, "one", 1},
		"a delete":      {client.Change{Type: events.EventDelete}, "one", 1},
		"a marker":      {client.Change{Type: events.EventCurrent}, "two", 2},
	} {
		t.Run(name, func(t *testing.T) {
			f := newWriterFixture(t)
			f.must(f.put("one"))

			moveBack := f.moveAway()
			f.must(f.put("two"))
			f.must(f.retry(t.Context()))
			f.must(f.change(t.Context(), tc.meanwhile))
			moveBack()
			f.must(f.retry(t.Context()))

			if got, _ := os.ReadFile(f.file.path); string(got) != tc.want {
				t.Errorf("the file has %q, want %q", got, tc.want)
			}
			log := f.stderr.String()
			if strings.Count(log, "trying again") != 1 || strings.Count(log, "wrote ") != tc.writes {
				t.Errorf("want one warning and %d writes, got:\n%s", tc.writes, log)
			}
		})
	}
}

func TestFileWriter_FirstWriteMustSucceed(t *testing.T) {
	f := newWriterFixture(t)
	f.moveAway()
	if f.put("one") == nil {
		t.Error("the watch continues, although it has never written the file")
	}
}

func TestFileWriter_OutlastsItsOutput(t *testing.T) {
	f := newWriterFixture(t)
	_, closed := io.Pipe()
	f.must(closed.Close())
	f.app.Out = term.New(closed)
	f.app.JSON = true

	f.must(f.put("one"))
	if log := f.stderr.String(); !strings.Contains(log, "the change was not printed") {
		t.Errorf("got %q, want a warning", log)
	}
}

// A file that is equal already counts as changed only if a failed write may have made it so.
func TestFileWriter_EqualFile(t *testing.T) {
	f := newWriterFixture(t)
	f.must(os.WriteFile(f.file.path, []byte("one"), 0o600))
	f.must(f.put("one"))
	if log := f.stderr.String(); log != "" {
		t.Errorf("got %q for a file that was current at the start", log)
	}

	moveBack := f.moveAway()
	f.must(f.put("two"))
	moveBack()
	f.must(os.WriteFile(f.file.path, []byte("two"), 0o600))
	f.must(f.retry(t.Context()))
	if log := f.stderr.String(); !strings.Contains(log, "wrote ") {
		t.Errorf("got %q, want a report of the change", log)
	}

	// The value that once failed must not return.
	f.must(f.put("three"))
	f.must(f.retry(t.Context()))
	if got, _ := os.ReadFile(f.file.path); string(got) != "three" {
		t.Errorf("the file has %q, want three", got)
	}
}
