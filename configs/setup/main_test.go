package setup_test

import (
	"os"
	"testing"

	"github.com/adrg/xdg"
)

// An address in a test may be one of this machine. Create would then leave a file in the user's state directory.
func TestMain(m *testing.M) {
	dir, err := os.MkdirTemp("", "dht-state-")
	if err != nil {
		panic(err)
	}
	defer os.RemoveAll(dir)

	if err := os.Setenv("XDG_STATE_HOME", dir); err != nil {
		panic(err)
	}
	xdg.Reload()
	m.Run()
}
