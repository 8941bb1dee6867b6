//go:build unix && !linux && !freebsd

package proc

import "syscall"

// newProcessGroup: macOS has no signal for the death of a parent. Nodes go on there when dht up is killed.
func newProcessGroup() *syscall.SysProcAttr { return &syscall.SysProcAttr{Setpgid: true} }
