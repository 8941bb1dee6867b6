//go:build unix

package host

import (
	"os/signal"
	"syscall"
)

// ignoreFileSizeSignal lets a write beyond the largest size that a file may have fail,
// as one to a full disk does, where the system would end the process.
func ignoreFileSizeSignal() { signal.Ignore(syscall.SIGXFSZ) }
