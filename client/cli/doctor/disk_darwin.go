package doctor

import "syscall"

// space is what is free on the disk of a folder, and its kind where others share it.
func space(folder string) (free uint64, remote string, known bool) {
	var s syscall.Statfs_t
	if syscall.Statfs(folder, &s) != nil {
		return 0, "", false
	}
	if s.Flags&0x1000 == 0 { // MNT_LOCAL
		remote = "a network file system"
	}
	return s.Bavail * uint64(s.Bsize), remote, true
}
