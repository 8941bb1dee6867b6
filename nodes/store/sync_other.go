//go:build !linux

package store

import (
	"os"
	"runtime"
)

// syncData reaches the disk itself: on macOS, where fsync(2) ends in the drive's cache, Go asks for F_FULLFSYNC, but
// for network drives that do not know it. FreeBSD's fsync(2) and Windows' FlushFileBuffers promise as much by
// themselves.
func syncData(f *os.File) error { return f.Sync() }

// Sync syncs the folder itself. Windows has no such call: NTFS journals its
// folders.
func (d osDir) Sync() error {
	if runtime.GOOS == "windows" {
		return nil
	}
	return d.File.Sync()
}
