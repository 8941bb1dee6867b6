// Package filelimit reports how many files and sockets the process may have open.
package filelimit

import "math"

// None is the result of [Get] if the system sets no limit, or does not report it.
const None = math.MaxUint64

// Get returns the limit, which the Go runtime has already raised to the hard limit.
func Get() uint64 { return get() }
