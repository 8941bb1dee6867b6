//go:build !linux

package sameuser

import (
	"runtime"
	"testing"
)

func testedMethods() []method { return methods() }

// The other tests skip a method that fails its self-test.
func TestMethods_Work(t *testing.T) {
	for _, m := range methods() {
		if err := selfTest(m); err != nil {
			t.Errorf("the method for %s does not work: %v", runtime.GOOS, err)
		}
	}
}
