//go:build !unix

package filelimit

func get() uint64 { return None }
