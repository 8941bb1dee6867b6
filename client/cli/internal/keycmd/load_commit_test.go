package keycmd

import (
	"errors"
	"fmt"
	"io"
	"testing"

	"dht/client"
	"dht/client/cli/internal/app"
	"dht/client/cli/internal/term"
	"dht/client/dhttest"
	"dht/events"
)

func TestApplyUpdate_IsOneCommit(t *testing.T) {
	c := dhttest.NewCluster(t, 1).Client()
	put := func(key, value string) {
		if _, err := c.Put(t.Context(), []byte(key), []byte(value)); err != nil {
			t.Fatal(err)
		}
	}
	for _, name := range []string{"HOST", "PORT", "OLD", "BUSY"} {
		put("app/"+name, "old")
	}

	l := &loader{into: "app/", prune: true, kind: "file", items: 3}
	before, err := l.list(t.Context(), c)
	if err != nil {
		t.Fatal(err)
	}
	put("app/BUSY", "written during the load")

	in := input{close: func() {}, items: func(yield func(client.Item, error) bool) {
		for key, value := range map[string]string{"app/HOST": "new", "app/PORT": "old", "app/USER": "new"} {
			if !yield(client.Item{Key: []byte(key), Value: []byte(value)}, nil) {
				return
			}
		}
	}}
	a := &app.App{Err: new(term.Terminal).WithWriter(io.Discard)}
	loaded, err := l.applyUpdate(t.Context(), a, c, in, &before, false)
	if got := fmt.Sprint(loaded.Keys, l.update.Pruned, l.update.Others); err != nil || got != "3 [app/OLD] app/BUSY" {
		t.Errorf("got %s, %v", got, err)
	}

	got := ""
	for item := range c.Dump(t.Context(), "", nil) {
		got += fmt.Sprintf("%s=%.3s ", item.Key, item.Value)
	}
	if want := "app/BUSY=wri app/HOST=new app/PORT=old app/USER=new "; got != want {
		t.Errorf("got %s, want %s", got, want)
	}

	status, err := c.Status(t.Context())
	if counts := status[0].Info.Requests; err != nil || counts[events.OpCommit][events.StatusStored] != 1 ||
		counts[events.OpPut][events.StatusStored] != 5 {
		t.Errorf("got %v, %v; want one commit, and only the test's puts", counts, err)
	}
}

func TestFitsOneCommit(t *testing.T) {
	a, b := client.Item{Key: []byte("a")}, client.Item{Key: []byte("b")}
	for name, tt := range map[string]struct {
		puts    []client.Item
		deletes int
		want    bool
	}{
		"two puts":           {[]client.Item{a, b}, 0, true},
		"the most changes":   {[]client.Item{a}, events.MaxEntries - 1, true},
		"too many":           {[]client.Item{a}, events.MaxEntries, false},
		"a single change":    {[]client.Item{a}, 0, false},
		"a repeated key":     {[]client.Item{a, a}, 0, false},
		"a key that expires": {[]client.Item{a, {Key: b.Key, Expires: 1}}, 0, false},
	} {
		if got := fitsOneCommit(tt.puts, make([]events.KeyInfo, tt.deletes)); got != tt.want {
			t.Errorf("%s: got %v", name, got)
		}
	}
}

// An input that fails halfway is no whole edit, and must not make --prune delete its other keys.
func TestApplyUpdate_InputFails(t *testing.T) {
	c := dhttest.NewCluster(t, 1).Client()
	if _, err := c.Put(t.Context(), []byte("app/LAST"), nil); err != nil {
		t.Fatal(err)
	}
	l := &loader{into: "app/", prune: true, kind: "file", items: 1}
	before, err := l.list(t.Context(), c)
	if err != nil {
		t.Fatal(err)
	}

	in := input{close: func() {}, items: func(yield func(client.Item, error) bool) {
		if yield(client.Item{Key: []byte("app/FIRST")}, nil) {
			yield(client.Item{}, io.ErrUnexpectedEOF)
		}
	}}
	a := &app.App{Err: new(term.Terminal).WithWriter(io.Discard)}
	_, err = l.applyUpdate(t.Context(), a, c, in, &before, false)
	if _, kept := c.Get(t.Context(), []byte("app/LAST")); !errors.Is(err, io.ErrUnexpectedEOF) || kept != nil {
		t.Errorf("got %v, and for the other key %v", err, kept)
	}
}

// A commit would replace the keys that --missing spares.
func TestApplyUpdate_Missing(t *testing.T) {
	c := dhttest.NewCluster(t, 1).Client()
	if _, err := c.Put(t.Context(), []byte("app/A"), []byte("kept")); err != nil {
		t.Fatal(err)
	}
	l := &loader{into: "app/", missing: true, kind: "file", items: 2}
	before, err := l.list(t.Context(), c)
	if err != nil {
		t.Fatal(err)
	}

	in := input{close: func() {}, items: func(yield func(client.Item, error) bool) {
		_ = yield(client.Item{Key: []byte("app/A")}, nil) && yield(client.Item{Key: []byte("app/B")}, nil)
	}}
	a := &app.App{Err: new(term.Terminal).WithWriter(io.Discard)}
	_, err = l.applyUpdate(t.Context(), a, c, in, &before, false)
	if r, _ := c.Get(t.Context(), []byte("app/A")); err != nil || string(r.Value) != "kept" {
		t.Errorf("got %q after %v", r.Value, err)
	}
}
