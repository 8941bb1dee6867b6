package dial_test

import (
	"fmt"
	"strings"
	"syscall"
	"testing"

	"dht/events/util/dial"
)

func TestNoRouteHint(t *testing.T) {
	noRoute := fmt.Errorf("dial: %w", syscall.EHOSTUNREACH)
	if got := dial.NoRouteHint("darwin", noRoute); !strings.Contains(got, "Local Network") {
		t.Errorf("on macOS: got %q, want the name of the permission", got)
	}
	if got := dial.NoRouteHint("linux", noRoute) + dial.NoRouteHint("darwin", syscall.ECONNREFUSED); got != "" {
		t.Errorf("for another system or error: got %q, want nothing", got)
	}
}
