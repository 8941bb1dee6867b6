// Package backoff computes the pauses between the attempts of an operation that keeps failing.
package backoff

import "time"

// Delay returns the pause after the nth attempt, counted from 0. It begins at first, and doubles up to limit.
func Delay(first, limit time.Duration, n int) time.Duration {
	n = max(n, 0)
	if first > limit>>n { // unlike first<<n, this cannot overflow
		return limit
	}
	return first << n
}
