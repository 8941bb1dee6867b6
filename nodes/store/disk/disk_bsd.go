//go:build darwin || freebsd

package disk

import "syscall"

// mntLocal is MNT_LOCAL, the flag of a file system on a local disk.
const mntLocal = 0x1000

// Measure returns the usage of the file system that holds dir.
func Measure(dir string) Usage {
	var s syscall.Statfs_t
	if syscall.Statfs(dir, &s) != nil {
		return Usage{}
	}
	u := Usage{Free: max(0, int64(s.Bavail)) * int64(s.Bsize), Size: int64(s.Blocks) * int64(s.Bsize)}
	if s.Flags&mntLocal == 0 {
		u.Remote = "a network file system"
	}
	return u
}
