//go:build !linux && !darwin

package uptime

import "time"

// sinceBoot reports that there is no separate clock. On Windows, Go's monotonic clock counts sleep.
func sinceBoot() (d time.Duration, ok bool) { return 0, false }
