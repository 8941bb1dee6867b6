package command

import (
	"encoding/binary"
	"math/bits"
)

// Values as rows of bits: the first one is the highest of the first byte.

// bitAt is the bit at place, 0 behind the value.
func bitAt(value []byte, place int64) int64 {
	if place>>3 >= int64(len(value)) {
		return 0
	}
	return int64(value[place>>3] >> (7 - place&7) & 1)
}

// setBit sets the bit at place, which the value has.
func setBit(value []byte, place, bit int64) {
	mask := byte(1) << (7 - place&7)
	if value[place>>3] &^= mask; bit != 0 {
		value[place>>3] |= mask
	}
}

// onesBetween counts the bits that are set from one place to another, both included.
func onesBetween(value []byte, from, to int64) (n int64) {
	for ; from <= to && from&7 != 0; from++ {
		n += bitAt(value, from)
	}
	for ; from+64 <= to+1; from += 64 {
		n += int64(bits.OnesCount64(binary.LittleEndian.Uint64(value[from>>3:])))
	}
	for ; from <= to; from++ {
		n += bitAt(value, from)
	}
	return n
}

// firstBetween is the first place of such a bit from one to another, -1 where there is none.
func firstBetween(value []byte, bit, from, to int64) int64 {
	skipped := byte(0) // bytes without one
	if bit == 0 {
		skipped = 0xff
	}
	for from <= to {
		switch {
		case from&7 == 0 && from+7 <= to && value[from>>3] == skipped:
			from += 8
		case bitAt(value, from) == bit:
			return from
		default:
			from++
		}
	}
	return -1
}

// combine is what BITOP makes of two values; the shorter one counts as if zeros followed.
func combine(operation string, a, b []byte) []byte {
	result := make([]byte, max(len(a), len(b)))
	copy(result, a)
	for i := range result {
		other := byte(0)
		if i < len(b) {
			other = b[i]
		}
		switch operation {
		case "AND":
			result[i] &= other
		case "OR":
			result[i] |= other
		case "XOR":
			result[i] ^= other
		case "NOT":
			result[i] = ^other
		}
	}
	return result
}

// encoding is a number of so many bits in a value.
type encoding struct {
	signed bool
	bits   int
}

// get reads the number at place, as the bits of an int64.
func (e encoding) get(value []byte, place int64) int64 {
	n := uint64(0)
	for i := range int64(e.bits) {
		n = n<<1 | uint64(bitAt(value, place+i))
	}
	return e.extend(n)
}

// extend makes the lowest bits of n a number.
func (e encoding) extend(n uint64) int64 {
	free := 64 - e.bits
	if e.signed {
		return int64(n<<free) >> free
	}
	return int64(n << free >> free)
}

// set writes the number at place, which the value has.
func (e encoding) set(value []byte, place, n int64) {
	for i := range int64(e.bits) {
		setBit(value, place+i, n>>(int64(e.bits)-1-i)&1)
	}
}

// add is the sum of two numbers where it fits; otherwise what the way to overflow makes of it, and ok is false where
// that is FAIL.
func (e encoding) add(n, by int64, overflow string) (sum int64, ok bool) {
	least, most := int64(0), int64(1)<<(e.bits-1)<<1-1 // 63 bits at most
	if e.signed {
		most = int64(uint64(1)<<(e.bits-1) - 1)
		least = -most - 1
	}
	sum = n + by
	tooHigh, tooLow := sum > most, sum < least
	if (n^sum)&(by^sum) < 0 { // it does not even fit 64 bits
		tooHigh, tooLow = n > 0, n < 0
	}
	switch {
	case !tooHigh && !tooLow:
		return sum, true
	case overflow == "FAIL":
		return 0, false
	case overflow == "SAT" && tooHigh:
		return most, true
	case overflow == "SAT":
		return least, true
	}
	return e.extend(uint64(sum)), true
}
