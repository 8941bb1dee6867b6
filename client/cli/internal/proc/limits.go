package proc

import (
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
)

// CheckEnvironment returns an error if the system would refuse to start a command because env is too large. Close to
// the limit on all variables, it may miss that.
func CheckEnvironment(argv, env []string) error {
	maxOne, maxAll := environmentLimits()
	for _, variable := range env {
		if uint64(len(variable)) >= maxOne { // the limit includes a NUL
			name, _, _ := strings.Cut(variable, "=")
			return fmt.Errorf("%s is too large for an environment, which allows %d KiB for a variable: "+
				"move that key to another prefix", name, maxOne>>10)
		}
	}

	const overhead = 1 + strconv.IntSize/8 // a NUL and a pointer
	var size uint64
	for _, text := range slices.Concat(argv, env) {
		size += uint64(len(text) + overhead)
	}
	if size > maxAll {
		return errors.New("the values are too large for an environment: move the largest to another prefix")
	}
	return nil
}
