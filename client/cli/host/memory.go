package host

import (
	"fmt"
	"math"
	"os"
	"runtime/debug"

	"github.com/KimMachineGun/automemlimit/memlimit"
)

// CacheLimit returns the bytes that keys and cached values may take. configured is the memory setting of the cluster
// file, or 0 for its documented default, a quarter of the available memory.
func CacheLimit(configured int64) int64 {
	if configured > 0 {
		return configured
	}
	return availableMemory() / 4
}

// availableMemory returns the bytes that the process may use.
func availableMemory() int64 {
	goMemLimit := memlimit.Limit(uint64(debug.SetMemoryLimit(-1))) // a negative value changes nothing
	return smallestLimit(memlimit.FromSystem, memlimit.FromCgroup, fromMeminfo("/proc/meminfo"), goMemLimit)
}

// fromMeminfo reads MemTotal from the file at path. In an LXC container, as on Proxmox, no other source shows the
// container's limit.
func fromMeminfo(path string) memlimit.Provider {
	return func() (uint64, error) {
		text, err := os.ReadFile(path)
		if err != nil {
			return 0, err
		}

		var kibibytes uint64
		_, err = fmt.Sscanf(string(text), "MemTotal: %d kB", &kibibytes)
		return kibibytes << 10, err
	}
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
