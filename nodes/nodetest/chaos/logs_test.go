//go:build unix

package chaos_test

import (
	"bytes"
	"os"
	"path/filepath"
)

// wantNoRaces reads what the race detector has found in the nodes. They are killed, so no exit status says it.
func (c *cluster) wantNoRaces() {
	for i := range nodes {
		log, _ := os.ReadFile(filepath.Join(c.t.ArtifactDir(), name(i)+".log")) // one that never ran has none
		if at := bytes.Index(log, []byte("WARNING: DATA RACE")); at >= 0 {
			c.t.Errorf("node %s: %.6000s", name(i), log[at:])
		}
	}
}
