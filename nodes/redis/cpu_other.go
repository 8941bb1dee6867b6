//go:build !unix

package redis

import "time"

// cpuTime returns the CPU time used by this process, if available.
func cpuTime() (user, system time.Duration, ok bool) { return 0, 0, false }
