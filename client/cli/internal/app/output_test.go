package app

import (
	"bytes"
	"testing"

	"dht/client/cli/term"
)

// TestStatusLine_NoTerminal: what cannot be redrawn is printed now and then only.
func TestStatusLine_NoTerminal(t *testing.T) {
	var out bytes.Buffer
	a := &App{Err: term.New(&out)}
	show := a.StatusLine()
	for _, text := range []string{"", "one", "two", ""} {
		show(text)
	}
	if out.String() != "one\n" {
		t.Errorf("it prints %q", &out)
	}
	out.Reset()
	a.Quiet = true
	a.StatusLine()("one")
	if out.Len() > 0 {
		t.Errorf("in spite of --quiet it prints %q", &out)
	}
}
