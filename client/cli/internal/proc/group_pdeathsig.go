//go:build linux || freebsd

package proc

import "syscall"

// newProcessGroup also lets the kernel end the process when dht up is killed, so
// that no node stays behind and holds its folder.
func newProcessGroup() *syscall.SysProcAttr {
	return &syscall.SysProcAttr{Setpgid: true, Pdeathsig: syscall.SIGTERM}
}
