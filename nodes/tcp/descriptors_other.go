//go:build !unix

package tcp

// maxOpenFiles reports that this system has no limit on open files.
func maxOpenFiles() (n uint64, ok bool) { return 0, false }
