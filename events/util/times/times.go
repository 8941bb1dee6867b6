// Package times has min and max for values that are ordered in time, such as [time.Time] and versions.
package times

// Earlier returns the earlier of t and u.
func Earlier[T interface{ Compare(T) int }](t, u T) T {
	if t.Compare(u) < 0 {
		return t
	}
	return u
}

// Later returns the later of t and u.
func Later[T interface{ Compare(T) int }](t, u T) T {
	if t.Compare(u) > 0 {
		return t
	}
	return u
}
