package proc

import (
	"os/exec"
	"slices"
	"strings"
	"testing"

	"github.com/google/uuid"

	"dht/nodes/nodetest/needs"
)

// A guard whose holder was killed just after the start knows only the marker.
func TestTree_WithoutGroup(t *testing.T) {
	tree := Tree{Marker: "MARKER=" + uuid.NewString()}
	cmd := exec.Command("sleep", "600")
	cmd.Env = []string{tree.Marker}
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = cmd.Process.Kill(); _ = cmd.Wait() })

	needs.Until(t, "the tree has only that process", func() bool {
		return slices.Equal(tree.Running(), []int{cmd.Process.Pid})
	})
}

// The check agrees with the kernel.
func TestCheckEnvironment(t *testing.T) {
	one, all := environmentLimits()
	variable := func(size uint64) string { return "A=" + strings.Repeat("x", int(size)-2) }
	many := func(total uint64) (env []string) {
		for i := range total / 8192 {
			env = append(env, strings.Repeat("N", int(i))+variable(8192-i))
		}
		return env
	}

	for name, env := range map[string][]string{
		"the longest variable": {variable(one - 1)},
		"one byte more":        {variable(one)},
		"many that fit":        many(all - 32<<10),
		"too many":             many(all + 8<<10),
	} {
		cmd := exec.Command("true")
		cmd.Env = env
		if got, want := CheckEnvironment(cmd.Args, env), cmd.Run(); (got == nil) != (want == nil) {
			t.Errorf("%s: the check returns %v, and the start %v", name, got, want)
		}
	}
}
