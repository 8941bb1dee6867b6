package store_test

import (
	"bytes"
	"encoding/json"
	"errors"
	"io"
	"os"
	"path/filepath"
	"reflect"
	"runtime"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"dht/events"
	"dht/nodes/store"
	"dht/nodes/store/storetest"
)

func TestOpen_Locked(t *testing.T) {
	dir := t.TempDir()
	open(t, dir, store.Options{})
	_, err := store.Open(dir, store.Options{Owner: owner})
	if !errors.Is(err, events.ErrLocked) || !strings.Contains(err.Error(), dir) {
		t.Fatalf("second Open: got %v, want ErrLocked with the directory", err)
	}
	if _, err := store.Check(dir, store.Options{}); !errors.Is(err, events.ErrLocked) {
		t.Fatalf("Check of an open directory: got %v, want ErrLocked", err)
	}
}

func TestOpen_WrongDirectory(t *testing.T) {
	dir := t.TempDir()
	second := store.Owner{Cluster: "three", Node: "linux", Map: events.MapID{Epoch: 2, Hash: 0xdef}}
	open(t, dir, store.Options{}).Close()
	j := open(t, dir, store.Options{Owner: second})
	if got := j.Earlier(); len(got) != 1 || got[0] != owner.Map {
		t.Fatalf("Earlier() = %v, want the first map", got)
	}
	j.Close()
	for _, c := range []struct {
		name  string
		owner store.Owner
	}{
		{"another cluster", store.Owner{Cluster: "four", Node: "linux", Map: second.Map}},
		{"another node", store.Owner{Cluster: "three", Node: "mac", Map: second.Map}},
		{"an older epoch", owner},
		{"another hash", store.Owner{Cluster: "three", Node: "linux", Map: events.MapID{Epoch: 2, Hash: 1}}},
	} {
		_, err := store.Open(dir, store.Options{Owner: c.owner})
		if !errors.Is(err, events.ErrWrongFolder) {
			t.Fatalf("%s: got %v, want ErrWrongFolder", c.name, err)
		}
		for _, part := range []string{dir, second.String(), c.owner.String()} {
			if !strings.Contains(err.Error(), part) || strings.Contains(err.Error(), "\n") {
				t.Errorf("%s: got %q, want one line that contains %q", c.name, err, part)
			}
		}
	}
	if got := open(t, dir, store.Options{Owner: second}).Earlier(); len(got) != 1 {
		t.Fatalf("Earlier() after a restart = %v, want one map", got)
	}
}

func TestOpen_MissingOwnerFile(t *testing.T) {
	dir := t.TempDir()
	open(t, dir, store.Options{}).Close()
	if err := os.Remove(filepath.Join(dir, "node.json")); err != nil {
		t.Fatal(err)
	}
	if _, err := store.Open(dir, store.Options{Owner: owner}); !errors.Is(err, events.ErrCorrupt) {
		t.Fatalf("Open without node.json: got %v, want ErrCorrupt", err)
	}
	if _, err := store.Check(dir, store.Options{}); !errors.Is(err, events.ErrWrongFolder) {
		t.Fatalf("Check without node.json: got %v, want ErrWrongFolder", err)
	}
}

func TestOpen_Modes(t *testing.T) {
	if runtime.GOOS == "windows" {
		t.Skip("Windows has no modes")
	}
	dir := filepath.Join(t.TempDir(), "new", "folder")
	open(t, dir, store.Options{}).Close()
	info, err := os.Stat(dir)
	if err != nil || info.Mode().Perm() != 0o700 {
		t.Fatalf("the directory has mode %v, %v; want 0700", info.Mode(), err)
	}
	entries, err := os.ReadDir(dir)
	if err != nil || len(entries) != 3 {
		t.Fatalf("got %d files, %v; want 3", len(entries), err)
	}
	for _, e := range entries {
		if info, err := e.Info(); err != nil || info.Mode().Perm() != 0o600 {
			t.Errorf("%s has mode %v, %v; want 0600", e.Name(), info.Mode(), err)
		}
	}
}

// TestLines pins the file format. After Close, a segment contains only lines and no padding.
func TestLines(t *testing.T) {
	dir := t.TempDir()
	j := open(t, dir, store.Options{})
	h := storetest.NewHarness(t, j)
	version, _ := events.ParseVersion([]byte("01a3185d-3f76-700e-8842-d8243616cdb4"))
	for _, r := range []events.Record{
		{Key: []byte("greeting"), Value: []byte("hello \"you\""), Version: version},
		{Key: []byte{0xff, 0xfe}, Value: []byte{0, 1}, Version: version, Expires: 1790000000000},
		{Key: []byte("greeting"), Version: version, Deleted: true},
		{Key: []byte("greeting")},
	} {
		if err := h.Apply(storetest.Write(r)); err != nil {
			t.Fatal(err)
		}
	}
	if err := j.Close(); err != nil {
		t.Fatal(err)
	}
	got, err := os.ReadFile(filepath.Join(dir, "00000001.jsonl"))
	want := `{"key":"greeting","version":"01a3185d-3f76-700e-8842-d8243616cdb4","value":"hello \"you\"","synced":0,"crc":"6e1c2a9c"}
{"key64":"//4=","version":"01a3185d-3f76-700e-8842-d8243616cdb4","expires":1790000000000,"value64":"AAE=","synced":120,"crc":"6dba17ec"}
{"key":"greeting","version":"01a3185d-3f76-700e-8842-d8243616cdb4","deleted":true,"synced":257,"crc":"70fe9ca7"}
{"key":"greeting","version":"01a3185d-3f76-700e-8842-d8243616cdb4","dropped":true,"synced":370,"crc":"59678401"}
`
	if err != nil || string(got) != want {
		t.Fatalf("got\n%swant\n%s%v", got, want, err)
	}
}

// An idle journal removes the padding from its active segment.
func TestIdle_RemovesPadding(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := newModel(t, 2)
		m.Put("k", "v")
		got := m.disk.Content(firstSegment)
		if !bytes.HasSuffix(got, []byte{'\r'}) {
			t.Fatal("the active segment has no padding")
		}
		for lines := json.NewDecoder(bytes.NewReader(got)); ; { // tools such as jq can read the padded file
			var line struct{ Key string }
			if err := lines.Decode(&line); err == io.EOF {
				break
			} else if err != nil || line.Key != "k" {
				t.Fatalf("decoding the padded segment: got key %q, %v; want k", line.Key, err)
			}
		}
		time.Sleep(2 * time.Second) // virtual time
		synctest.Wait()
		if got := m.disk.Content(firstSegment); !bytes.HasSuffix(got, []byte("}\n")) {
			t.Fatalf("the idle segment ends in %q, want a complete line", got[len(got)-10:])
		}
		m.Want(m.Put("k", "w"))
		if err := m.journal.Close(); err != nil {
			t.Fatal(err)
		}
	})
}

// A cluster file with the epoch of the store's map is accepted only as a step in adding or removing a node.
func TestOpen_FileThatAwaitsApply(t *testing.T) {
	linux := events.Member{Name: "linux", Rule: "otherwise"}
	mac := events.Member{Name: "mac", Rule: "otherwise"}
	nas := events.Member{Name: "nas", Rule: "otherwise"}
	edited := events.Member{Name: "mac", Rule: "nothing"}
	current := events.Cluster{Name: "home", Epoch: 1, Copies: 1, Nodes: []events.Member{linux, mac}}

	for _, test := range []struct {
		name     string
		node     string
		copies   events.Copies
		hashTags bool
		nodes    []events.Member
		accepted bool
	}{
		{"a node is added", "linux", 1, false, []events.Member{nas, linux, mac}, true},
		{"a node is replaced", "linux", 1, false, []events.Member{linux, nas}, true},
		{"a rule differs", "linux", 1, false, []events.Member{linux, edited, nas}, false},
		{"the order differs", "linux", 1, false, []events.Member{mac, linux}, false},
		{"the copies differ", "linux", 2, false, []events.Member{linux, mac, nas}, false},
		{"the hash tags differ", "linux", 1, true, []events.Member{linux, mac, nas}, false},
		{"the node is the new one", "nas", 2, false, []events.Member{linux, edited, nas}, true},
	} {
		t.Run(test.name, func(t *testing.T) {
			dir := t.TempDir()
			o := store.Owner{Cluster: "home", Node: test.node, Map: events.MapID{Epoch: 1, Hash: 1}}
			open(t, dir, store.Options{Owner: o, Map: current}).Close()

			o.Map.Hash++
			file := events.Cluster{Name: "home", Epoch: 1, Copies: test.copies, HashTags: test.hashTags, Nodes: test.nodes}
			j, err := store.Open(dir, store.Options{Owner: o, Map: file})
			if !test.accepted {
				if !errors.Is(err, events.ErrWrongFolder) {
					t.Fatalf("got %v, want ErrWrongFolder", err)
				}
				return
			}
			if err != nil {
				t.Fatal(err)
			}
			defer j.Close()

			if got := j.Maps(); !reflect.DeepEqual(got, []events.Cluster{current}) {
				t.Errorf("Maps() = %v, want only the map from before", got)
			}
		})
	}
}

// Without the content of both maps, nothing shows that they differ only in their nodes.
func TestOpen_SameEpochWithoutContent(t *testing.T) {
	known := events.Cluster{Name: "home", Epoch: 1, Copies: 1, Nodes: []events.Member{{Name: "mac", Rule: "otherwise"}}}
	for _, test := range []struct{ stored, file events.Cluster }{{stored: known}, {file: known}} {
		dir := t.TempDir()
		o := store.Owner{Cluster: "home", Node: "nas", Map: events.MapID{Epoch: 1, Hash: 1}}
		open(t, dir, store.Options{Owner: o, Map: test.stored}).Close()

		o.Map.Hash++
		if _, err := store.Open(dir, store.Options{Owner: o, Map: test.file}); !errors.Is(err, events.ErrWrongFolder) {
			t.Errorf("%+v: got %v, want ErrWrongFolder", test, err)
		}
	}
}
