//go:build unix

package proc

import "testing"

// A line that is added to the Procfile may begin with exec, as the others there do.
func TestCommand_WithExec(t *testing.T) {
	for _, line := range []string{"echo up", "exec echo up"} {
		if out, err := Command(t.Context(), line).CombinedOutput(); string(out) != "up\n" {
			t.Errorf("%s: got %q, %v", line, out, err)
		}
	}
}
