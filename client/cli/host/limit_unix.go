//go:build unix

package host

import (
	"os/signal"
	"syscall"
)

// ignoreFileSizeSignal makes a write beyond the file size limit fail, as on a full disk, instead of killing the
// process.
func ignoreFileSizeSignal() { signal.Ignore(syscall.SIGXFSZ) }
