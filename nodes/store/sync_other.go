//go:build !linux

package store

import (
	"os"
	"runtime"
)

// syncData flushes to stable storage. On macOS, where fsync(2) stops at the drive's cache, Go uses F_FULLFSYNC unless
// a network drive lacks it. FreeBSD's fsync(2) and Windows' FlushFileBuffers need nothing extra.
func syncData(f *os.File) error { return f.Sync() }

// Sync syncs the directory. Windows has no such call, but NTFS journals directory changes.
func (d osDir) Sync() error {
	if runtime.GOOS == "windows" {
		return nil
	}
	return d.File.Sync()
}
