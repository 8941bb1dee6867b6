//go:build !linux && !darwin && !freebsd

package proc

import "math"

// environmentLimits returns no limit, because none is known on these systems.
func environmentLimits() (one, all uint64) { return math.MaxUint64, math.MaxUint64 }
