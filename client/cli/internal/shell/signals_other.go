//go:build !linux && !darwin && !freebsd

package shell

// disableSignalKeys leaves that to the line editor on this system.
func disableSignalKeys() (restore func()) { return func() {} }
