//go:build unix && !linux && !freebsd

package proc

import "syscall"

const terminatesWithParent = false

// newProcessGroup returns the attributes for a child in its own process group. These systems have no parent-death
// signal, so children keep running if this process is killed.
func newProcessGroup() *syscall.SysProcAttr { return &syscall.SysProcAttr{Setpgid: true} }
