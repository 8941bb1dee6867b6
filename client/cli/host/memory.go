package host

import (
	"math"
	"runtime/debug"

	"github.com/KimMachineGun/automemlimit/memlimit"
)

// cacheLimit returns the bytes that keys and cached values may take. configured is the memory setting, or 0.
func cacheLimit(configured int64) int64 {
	if configured > 0 {
		return configured
	}
	goMemLimit := memlimit.Limit(uint64(debug.SetMemoryLimit(-1))) // a negative value changes nothing
	return smallestLimit(memlimit.FromSystem, memlimit.FromCgroup, goMemLimit) / 4
}

// smallestLimit returns the smallest of the memory limits that are known, and at most the size of the address space.
func smallestLimit(providers ...memlimit.Provider) int64 {
	smallest := uint64(math.MaxInt)
	for _, provider := range providers {
		if limit, err := provider(); err == nil && limit > 0 {
			smallest = min(smallest, limit)
		}
	}
	return int64(smallest)
}
