package events

import (
	"encoding/binary"
	"math/bits"
)

// ScanPlace returns a key's position in scan order, which is never 0. It is a hash that all nodes share, so a scan can
// resume on any node from a numeric cursor. It must not change between releases.
func ScanPlace(key []byte) uint32 {
	// The constant is 2⁶⁴ divided by the golden ratio, as in Fibonacci hashing.
	h := uint64(len(key)) * 0x9e3779b97f4a7c15
	for ; len(key) >= 8; key = key[8:] {
		h = mix(h ^ binary.LittleEndian.Uint64(key))
	}
	last := uint64(0)
	for _, c := range key {
		last = last<<8 | uint64(c)
	}
	return max(1, uint32(mix(mix(h^last))>>32))
}

// mix spreads each input bit over the result.
func mix(h uint64) uint64 {
	high, low := bits.Mul64(h, 0xd6e8feb86659fd93)
	return high ^ low
}

// CutScan truncates keys, which are in scan order, to limit. It keeps further keys that have the same position as the
// last one, because a scan cannot resume between them.
func CutScan(keys []KeyInfo, limit int) (first []KeyInfo, more bool) {
	if len(keys) <= limit {
		return keys, false
	}
	for limit > 0 && limit < len(keys) && ScanPlace(keys[limit].Key) == ScanPlace(keys[limit-1].Key) {
		limit++
	}
	return keys[:limit], limit < len(keys)
}
