//go:build unix

package chaos_test

import (
	"bytes"
	"os"
	"path/filepath"
)

// wantNoRaces looks for reports of the race detector in the nodes' logs. Killed nodes have no exit status to show them.
func (c *cluster) wantNoRaces() {
	for i := range nodes {
		log, _ := os.ReadFile(filepath.Join(c.t.ArtifactDir(), name(i)+".log")) // a node that never ran has no log
		if at := bytes.Index(log, []byte("WARNING: DATA RACE")); at >= 0 {
			c.t.Errorf("node %s: %.6000s", name(i), log[at:])
		}
	}
}
