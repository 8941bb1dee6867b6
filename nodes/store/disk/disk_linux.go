package disk

import "syscall"

// Measure returns the usage of the file system that holds dir.
func Measure(dir string) Usage {
	var s syscall.Statfs_t
	if syscall.Statfs(dir, &s) != nil {
		return Usage{}
	}
	block := int64(s.Frsize)
	return Usage{Free: int64(s.Bavail) * block, Size: int64(s.Blocks) * block, Remote: remoteKind(uint32(s.Type))}
}

// remoteKind names the file systems that another machine or a program provides. FUSE includes sshfs, and the storage
// that the apps of a phone share. magic is the type that statfs(2) reports.
func remoteKind(magic uint32) string {
	switch magic {
	case 0x6969:
		return "NFS"
	case 0x517b, 0xff534d42, 0xfe534d42:
		return "a Windows share"
	case 0x65735546, 0x5dca2df5:
		return "shared storage (FUSE)"
	}
	return ""
}
