//go:build !linux

package sameuser

import (
	"os"
	"runtime"
	"testing"
)

func testedMethods() []method { return methods() }

// The other tests skip a method that fails its self-test. In the workflow, none may.
func TestMethods_Work(t *testing.T) {
	if os.Getenv("CI") == "" {
		t.Skip("a user's system need not show the owners of connections")
	}
	for _, m := range methods() {
		if err := selfTest(m); err != nil {
			t.Errorf("the method for %s does not work: %v", runtime.GOOS, err)
		}
	}
}
