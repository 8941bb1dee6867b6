// Package glob matches the patterns of KEYS, SCAN and PSUBSCRIBE as Redis does. Clients choose the patterns, so none is
// invalid, and a match takes at most the product of the lengths of pattern and key.
package glob

import "bytes"

// Prefix returns the prefix shared by all keys that match pattern.
func Prefix(pattern []byte) []byte {
	if i := bytes.IndexAny(pattern, `*?[\`); i >= 0 {
		return pattern[:i]
	}
	return pattern
}

// Literal returns the longest text after the prefix that all keys which match pattern contain, or nil.
func Literal(pattern []byte) (longest []byte) {
	var run []byte
	for rest := pattern[len(Prefix(pattern)):]; len(rest) > 0; {
		size, _ := matchOne(rest, 0)
		if bytes.IndexByte([]byte("*?["), rest[0]) >= 0 {
			run = nil
		} else {
			run = append(run, rest[size-1]) // without a backslash before it
		}

		if len(run) > len(longest) {
			longest = run
		}
		rest = rest[size:]
	}
	return longest
}

// Match reports whether key matches a Redis glob pattern: * matches any bytes, ? one byte, [a-z] and [^a-z] one byte
// of a class, and \x a literal x.
func Match(pattern, key []byte) bool {
	// p and k are the positions in pattern and key. A star first matches nothing, and one more byte after each
	// mismatch. Only the last star needs to be retried, because it can absorb whatever an earlier one could. star is
	// its position, and resume the end of what it has matched.
	star := -1
	resume := 0
	p := 0
	k := 0

	for k < len(key) {
		if p < len(pattern) && pattern[p] == '*' {
			star = p
			resume = k
			p++
			continue
		}

		if p < len(pattern) {
			if size, ok := matchOne(pattern[p:], key[k]); ok {
				p += size
				k++
				continue
			}
		}

		// This is a mismatch, so let the last star match one more byte.
		if star < 0 {
			return false
		}
		resume++
		p = star + 1
		k = resume
	}

	// The key is used up, so only stars may remain.
	for p < len(pattern) && pattern[p] == '*' {
		p++
	}
	return p == len(pattern)
}

// matchOne matches c against the first element of pattern, and returns the length of that element.
func matchOne(pattern []byte, c byte) (size int, ok bool) {
	switch pattern[0] {
	case '?':
		return 1, true
	case '[':
		return matchClass(pattern, c)
	case '\\':
		if len(pattern) > 1 {
			return 2, pattern[1] == c
		}
	}
	return 1, pattern[0] == c
}

// matchClass matches c against a class. An unterminated class extends to the end of the pattern, as in Redis.
func matchClass(pattern []byte, c byte) (size int, ok bool) {
	i := 1
	negated := i < len(pattern) && pattern[i] == '^'
	if negated {
		i++
	}

	for ; i < len(pattern) && pattern[i] != ']'; i++ {
		low := pattern[i]
		high := low
		switch {
		case low == '\\' && i+1 < len(pattern): // an escaped byte cannot start a range
			i++
			low = pattern[i]
			high = pattern[i]
		case i+2 < len(pattern) && pattern[i+1] == '-':
			i += 2
			high = pattern[i]
		}
		// As in Redis, the ends of a range may be in either order.
		if min(low, high) <= c && c <= max(low, high) {
			ok = true
		}
	}
	return min(i+1, len(pattern)), ok != negated
}
