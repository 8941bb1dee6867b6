//go:build unix

package servicecmd

import (
	"os"
	"path/filepath"
	"testing"
)

// TestHasMoved also covers [mentions], with a path that each service manager escapes in its own way.
func TestHasMoved(t *testing.T) {
	s := serviceIn("/home/" + awkward)
	s.dataInFile = true
	newConfig, newData := s, s
	newConfig.config = "/elsewhere/cluster.toml"
	newData.data = "/elsewhere/data"

	for _, definition := range []string{unitFile(s, "default.target"), plist(s, "log"), s.shellCommand()} {
		p := plan{definition: filepath.Join(t.TempDir(), "service")}
		if err := os.WriteFile(p.definition, []byte(definition), 0o600); err != nil {
			t.Fatal(err)
		}
		if hasMoved(s, p) || !hasMoved(newConfig, p) || !hasMoved(newData, p) {
			t.Errorf("unchanged: %v, new file: %v, new data: %v, for\n%s",
				hasMoved(s, p), hasMoved(newConfig, p), hasMoved(newData, p), definition)
		}
	}
}
