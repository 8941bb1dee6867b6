package nodecmd

import (
	"strings"
	"testing"

	"dht/client/cli/doctor"
)

func TestDetailsColumn_KeepsCommandsWhole(t *testing.T) {
	f := doctor.Finding{
		Says: "pi cannot be reached at 10.0.0.7:7401: connection refused",
		Do: "if it is stopped, run on pi: dht node pi (or dht service start pi -q, if it is a service); " +
			"otherwise run: chmod 700 /home/ada/.local/share/dht/home/pi",
	}
	plain := func(text string) string { return text }

	const want = `
          pi cannot be reached at 10.0.0.7:7401:
          connection refused
          → if it is stopped, run on pi:
            dht node pi (or
            dht service start pi -q, if it is a
            service)
          → otherwise run:
      chmod 700 /home/ada/.local/share/dht/home/pi`
	got := "\n" + strings.Repeat(" ", 10) + detailsColumn{start: 10, end: 50}.cell(f, plain)
	if got != want {
		t.Errorf("got%s\nwant%s", got, want)
	}

	for _, end := range []int{0, 300} { // a pipe, and a wide terminal
		if got := (detailsColumn{start: 10, end: end}).cell(f, plain); got != f.Says+" → "+f.Do {
			t.Errorf("at width %d, got %q, want one line", end, got)
		}
	}
}
