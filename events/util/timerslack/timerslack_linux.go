package timerslack

import (
	"os"
	"syscall"
	"time"
)

func relax() error {
	// The slack belongs to a thread, and the runtime's threads exist already.
	_, _, errno := syscall.AllThreadsSyscall(syscall.SYS_PRCTL, syscall.PR_SET_TIMERSLACK, uintptr(time.Millisecond), 0)
	if errno != 0 {
		return os.NewSyscallError("prctl", errno)
	}
	return nil
}
