//go:build unix

package proc

import "syscall"

// Exec replaces this process with a program, which thereby gets its signals, streams and terminal. It returns only if
// the program cannot be started.
func Exec(path string, argv, env []string) error { return syscall.Exec(path, argv, env) }
