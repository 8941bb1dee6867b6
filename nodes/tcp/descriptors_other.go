//go:build !unix

package tcp

// maxOpenFiles is how many files this process may have open, where there is such a
// limit.
func maxOpenFiles() (n uint64, ok bool) { return 0, false }
