//go:build !unix

package safefile

import "io/fs"

// Owner returns the user and group IDs of a file, or -1 where the system has none.
func Owner(fs.FileInfo) (uid, gid int) { return -1, -1 }

// lockDir does nothing. On Windows a second writer fails, because it cannot remove the open temporary file.
func lockDir(string) (unlock func()) { return func() {} }

// syncDir does nothing, because Windows cannot sync directories.
func syncDir(string) error { return nil }
