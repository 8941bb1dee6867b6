package dial

import (
	"errors"
	"syscall"
)

// NoRouteHint returns a remark to append to "no route to host", or "". goos is [runtime.GOOS]. macOS gives that error
// also to a program that may not use the local network.
func NoRouteHint(goos string, err error) string {
	if goos != "darwin" || !errors.Is(err, syscall.EHOSTUNREACH) {
		return ""
	}
	return " (or the program lacks a permission: see System Settings > Privacy & Security > Local Network)"
}
