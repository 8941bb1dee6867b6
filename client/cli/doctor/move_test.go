package doctor

import (
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"dht/configs"
)

func TestWithMoveAdvice(t *testing.T) {
	n := configs.Node{Name: "pi", Data: t.TempDir()}
	if err := os.WriteFile(filepath.Join(n.Data, "node.json"), []byte("{}"), 0o600); err != nil {
		t.Fatal(err)
	}
	m := Machine{
		Config:      &configs.Config{File: "cluster.toml"},
		MoveCommand: func(node string) string { return "dht service install " + node },
	}
	const want = ` DIR/pi; set data = "DIR/pi" for pi in cluster.toml; run: dht service install pi`

	for _, f := range []Finding{
		checkDisk("pi", n.Data, disk{}, &fs.PathError{Err: syscall.ENOSPC}),
		checkDisk("pi", n.Data, disk{known: true, free: 1 << 20}, nil),
	} {
		if got := m.withMoveAdvice(f, n).Do; !strings.Contains(got, "run: mv ") || !strings.HasSuffix(got, want) {
			t.Errorf("%s: the advice is %q", f.Says, got)
		}
	}
	if got := m.withMoveAdvice(checkDisk("pi", n.Data, disk{}, nil), n); got.Do != "" {
		t.Errorf("a healthy disk gets the advice %q", got.Do)
	}
}
