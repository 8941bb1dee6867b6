//go:build unix

package cli_test

import (
	"os"
	"path/filepath"
	"testing"
)

func TestLoad_AsksBeforeTheFirstPut(t *testing.T) {
	c := newLockCluster(t)
	c.dht("put", "prod/HOST", "old")
	c.dht("put", "prod/lock", "held", "--ttl", "1h")
	file := filepath.Join(c.dir, "staging.json")
	if err := os.WriteFile(file, []byte(`{"staging/HOST":"new"}`), 0o600); err != nil {
		t.Fatal(err)
	}

	load := func(answer string, wantExit int) {
		t.Helper()
		s := c.startInTerminal("NO_COLOR=1", "load", file, "--into", "prod/", "--prune")
		s.expect("--prune would replace keys such as prod/NAME by prod/staging/NAME")
		s.expect("delete 1 key, beginning with prod/HOST? [y/N]")
		s.typeKeys(answer)
		s.wantExit(wantExit)
	}

	load("n\r", 4)
	c.exits(0, "get", "prod/HOST")
	c.exits(3, "get", "prod/staging/HOST")

	load("y\r", 0)
	c.exits(3, "get", "prod/HOST")
	c.exits(0, "get", "prod/staging/HOST")
}
