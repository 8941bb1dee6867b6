//go:build linux || freebsd

package proc

import "syscall"

const terminatesWithParent = true

// newProcessGroup returns the attributes for a child in its own process group. The kernel terminates the child if this
// process is killed, so that no orphaned node keeps its data directory locked.
//
// Linux repeats the signal whenever the child passes from one exiting thread of this process to the next. A job needs
// the signal all the same, because "pkill -9 dht" kills its guard too.
func newProcessGroup() *syscall.SysProcAttr {
	return &syscall.SysProcAttr{Setpgid: true, Pdeathsig: syscall.SIGTERM}
}
