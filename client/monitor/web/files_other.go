//go:build !unix

package web

// files returns a large number, since this platform has no open file limit.
func files() uint64 { return 1 << 20 }
