// Package timerslack lets the timers of the process fire a little late, so that it wakes less often.
package timerslack

// Relax lets the timers of all threads fire up to a millisecond late. While the journal syncs, a thread of the Go
// runtime would otherwise wake thousands of times a second.
//
// It returns an error that matches [errors.ErrUnsupported] on systems other than Linux, and in a program that was built
// with cgo. Releases are built without.
func Relax() error { return relax() }
