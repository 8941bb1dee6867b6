//go:build !unix

package needs

import "time"

// CPUTime falls back to real time on this system.
func CPUTime() time.Duration { return time.Duration(time.Now().UnixNano()) }
