//go:build !linux && !darwin

package stream

import "time"

// elapsed is a time that nobody can set, and that goes on while the machine sleeps: on Windows, Go's own does.
func elapsed(start time.Time) time.Duration { return time.Since(start) }
