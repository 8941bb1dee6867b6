//go:build !linux && !darwin && !freebsd && !windows

package disk

// Measure returns the zero Usage on this system.
func Measure(string) Usage { return Usage{} }
