package nodecmd

import (
	"os"
	"syscall"
	"time"
)

// relaxTimers lets the timers of all threads fire up to a millisecond late. While the journal syncs, a thread of the Go
// runtime would otherwise wake thousands of times a second.
//
// It returns an error that matches [errors.ErrUnsupported] in a program that was built with cgo. Releases are built
// without.
func relaxTimers() error {
	// The slack belongs to a thread, and the runtime's threads exist already.
	_, _, errno := syscall.AllThreadsSyscall(syscall.SYS_PRCTL, syscall.PR_SET_TIMERSLACK, uintptr(time.Millisecond), 0)
	if errno != 0 {
		return os.NewSyscallError("prctl", errno)
	}
	return nil
}
