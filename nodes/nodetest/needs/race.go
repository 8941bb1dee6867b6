//go:build race

package needs

// race reports whether the race detector is on.
const race = true
