//go:build linux || darwin || freebsd

package shell

import "golang.org/x/sys/unix"

// disableSignalKeys makes Ctrl-C a character instead of a signal. It leaves a terminal alone that edits lines itself,
// as one does that the line editor does not support.
func disableSignalKeys() (restore func()) {
	before, err := unix.IoctlGetTermios(unix.Stdin, getTermios)
	if err != nil || before.Lflag&unix.ICANON != 0 {
		return func() {}
	}

	mode := *before
	mode.Lflag &^= unix.ISIG
	_ = unix.IoctlSetTermios(unix.Stdin, setTermios, &mode) // the line editor tries again
	return func() { _ = unix.IoctlSetTermios(unix.Stdin, setTermios, before) }
}
