//go:build !unix

package host

func ignoreFileSizeSignal() {}
