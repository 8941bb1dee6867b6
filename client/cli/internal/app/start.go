package app

import (
	"errors"
	"fmt"
	"io/fs"
	"os/exec"
)

// StartError reports that a command could not be started. Its exit status is the one that a shell would return.
func StartError(name string, err error) error { return startError{name, err} }

type startError struct {
	name string
	err  error
}

func (e startError) notFound() bool {
	return errors.Is(e.err, exec.ErrNotFound) || errors.Is(e.err, fs.ErrNotExist)
}

func (e startError) Error() string {
	if e.notFound() {
		return e.name + ": command not found"
	}
	cause := e.err
	for errors.Unwrap(cause) != nil { // the wrappers repeat the name
		cause = errors.Unwrap(cause)
	}
	return fmt.Sprintf("cannot run %s: %v", e.name, cause)
}

// Unwrap supplies the exit status of a shell: 127 for a missing command, and 126 for one that cannot be executed.
func (e startError) Unwrap() []error {
	if e.notFound() {
		return []error{ErrUsage, ExitError(127)}
	}
	return []error{ErrUsage, ExitError(126)}
}
