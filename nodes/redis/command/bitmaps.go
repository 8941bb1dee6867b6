package command

import (
	"bytes"
	"encoding/binary"
	"math/bits"
	"strings"

	"dht/events"
	"dht/nodes/tcp/resp"
)

const (
	errBitOffset Error = "ERR bit offset is not an integer or out of range"
	errBit       Error = "ERR bit is not an integer or out of range"
	maxBits            = 1 << 32 // of a value in Redis
)

func parseBitOffset(arg []byte) (int64, error) {
	n, err := ParseInt(arg)
	if err != nil || n < 0 || n >= maxBits {
		return 0, errBitOffset
	}
	return n, nil
}

func beginGetBit(env *Env, c *Call) error {
	if _, err := parseBitOffset(c.Args[2]); err != nil {
		return err
	}
	return beginGet(env, c)
}

func replyGetBit(env *Env, c *Call) error {
	a, err := env.Outcome(c.First)
	if err == nil {
		offset, _ := parseBitOffset(c.Args[2])
		env.Out.Int(bitAt(valueOrNil(a), offset))
	}
	return err
}

// valueOrNil returns the value that a get found, or nil.
func valueOrNil(a events.Answer) []byte {
	if a.Status != events.StatusFound {
		return nil
	}
	return a.Value
}

func replySetBit(env *Env, c *Call) error {
	offset, err := parseBitOffset(c.Args[2])
	if err != nil {
		return err
	}
	bit, err := ParseInt(c.Args[3])
	if err != nil || bit&^1 != 0 {
		return errBit
	}

	old := int64(0)
	return env.modify(c, func(current []byte) (next []byte, err error) {
		old = bitAt(current, offset)
		if next, err = padded(current, offset>>3+1); err == nil {
			setBit(next, offset, bit)
		}
		return next, err
	}, func() { env.Out.Int(old) })
}

// parseBitRange parses [start [end [BYTE|BIT]]] into an inclusive range of bit offsets. It is empty if from > to.
// The positions in args count bytes, or bits if BIT is given.
func parseBitRange(value []byte, args [][]byte) (from, to int64, err error) {
	// size is the value's length in positions, and unit is the number of bits in one position.
	size := int64(len(value))
	unit := int64(8)
	if len(args) > 3 {
		return 0, 0, ErrSyntax
	}
	if len(args) == 3 {
		switch {
		case resp.Is(args[2], "BIT"):
			size = size * 8
			unit = 1
		case !resp.Is(args[2], "BYTE"):
			return 0, 0, ErrSyntax
		}
	}

	ends := [2]int64{0, -1}
	for i := range min(len(args), 2) {
		ends[i], err = ParseInt(args[i])
		if err != nil {
			return 0, 0, err
		}
	}

	// Negative positions count from the end.
	for i, end := range ends {
		if end < 0 {
			ends[i] = max(0, size+end)
		}
	}
	ends[1] = min(ends[1], size-1)
	if ends[0] > ends[1] {
		return 0, -1, nil
	}
	return ends[0] * unit, (ends[1]+1)*unit - 1, nil
}

func replyBitCount(env *Env, c *Call) error {
	a, err := env.Outcome(c.First)
	switch {
	case err != nil:
		return err
	case a.Status != events.StatusFound:
		env.Out.Int(0)
		return nil
	case len(c.Args) == 3: // a start without an end
		return ErrSyntax
	}

	from, to, err := parseBitRange(a.Value, c.Args[2:])
	if err != nil {
		return err
	}

	if len(c.Args) > 3 { // a reversed negative range is empty, even if both ends are clamped to the first byte
		start, _ := ParseInt(c.Args[2])
		if end, _ := ParseInt(c.Args[3]); end < start && start < 0 {
			to = from - 1
		}
	}
	env.Out.Int(countOnes(a.Value, from, to))
	return nil
}

func replyBitPos(env *Env, c *Call) error {
	bit, err := ParseInt(c.Args[2])
	if err != nil {
		return err
	}
	if bit&^1 != 0 {
		return Error("ERR The bit argument must be 1 or 0.")
	}

	a, err := env.Outcome(c.First)
	switch {
	case err != nil:
		return err
	case a.Status != events.StatusFound: // an absent key is all zeros
		// The first 0 is at offset 0, and there is no 1.
		env.Out.Int(-bit)
		return nil
	}

	from, to, err := parseBitRange(a.Value, c.Args[3:])
	if err != nil {
		return err
	}

	offset := findBit(a.Value, bit, from, to)
	// Unless the client has named an end, which is the fifth argument, the value counts as padded with zeros. A search
	// for 0 in a range of only ones then finds the first bit after the value.
	if offset < 0 && bit == 0 && len(c.Args) < 5 && from <= to {
		offset = int64(len(a.Value)) * 8
	}
	env.Out.Int(offset)
	return nil
}

func replyBitOp(env *Env, c *Call) error {
	operation := strings.ToUpper(string(c.Args[1]))
	sources := c.Args[3:]
	switch operation {
	case "AND", "OR", "XOR":
	case "NOT":
		if len(sources) != 1 {
			return Error("ERR BITOP NOT must be called with a single source key.")
		}
	default:
		return ErrSyntax
	}

	defer env.Keyspace.Reset()
	var result []byte
	for i, key := range sources { // hold only one source in memory at a time
		env.Keyspace.Reset()
		a, err := env.do(events.OpGet, events.Request{Key: key})
		switch {
		case err != nil:
			return err
		case i == 0 && operation != "NOT":
			result = bytes.Clone(valueOrNil(a))
		default:
			result = combine(operation, result, valueOrNil(a))
		}
	}

	// An empty result deletes the destination, as in Redis.
	r := events.Request{Key: c.Args[2], Value: result}
	op := events.OpPut
	if len(result) == 0 {
		op = events.OpDelete
	}
	_, err := env.do(op, r)
	if err == nil {
		env.Out.Int(int64(len(result)))
	}
	return err
}

// Bit offset 0 is the most significant bit of the first byte.

// bitAt returns the bit at offset, or 0 beyond the end of value.
func bitAt(value []byte, offset int64) int64 {
	if offset>>3 >= int64(len(value)) {
		return 0
	}
	return int64(value[offset>>3] >> (7 - offset&7) & 1)
}

// setBit sets the bit at offset, which must be within value.
func setBit(value []byte, offset, bit int64) {
	mask := byte(1) << (7 - offset&7)
	value[offset>>3] &^= mask
	if bit != 0 {
		value[offset>>3] |= mask
	}
}

// countOnes counts the set bits in the inclusive range.
func countOnes(value []byte, from, to int64) (n int64) {
	// Count single bits up to a byte boundary, then 64 at a time, and then the rest.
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

// findBit returns the first offset of bit in the inclusive range, or -1.
func findBit(value []byte, bit, from, to int64) int64 {
	skipped := byte(0) // a byte that does not contain bit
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

// combine applies a BITOP operation to two values. The shorter one is padded with zeros. NOT inverts b.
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

// encoding is the integer type of a bit field.
type encoding struct {
	signed bool
	bits   int
}

// get returns the field at offset.
func (e encoding) get(value []byte, offset int64) int64 {
	n := uint64(0)
	for i := range int64(e.bits) {
		n = n<<1 | uint64(bitAt(value, offset+i))
	}
	return e.truncate(n)
}

// truncate returns the low e.bits bits of n, sign-extended if e is signed.
func (e encoding) truncate(n uint64) int64 {
	free := 64 - e.bits
	if e.signed {
		return int64(n<<free) >> free
	}
	return int64(n << free >> free)
}

// set writes the field at offset, which must be within value.
func (e encoding) set(value []byte, offset, n int64) {
	for i := range int64(e.bits) {
		setBit(value, offset+i, n>>(int64(e.bits)-1-i)&1)
	}
}

// add returns n+by, wrapped or saturated according to overflow. ok is false if it overflows and the mode is FAIL.
func (e encoding) add(n, by int64, overflow string) (sum int64, ok bool) {
	lowest := int64(0)
	highest := int64(1)<<(e.bits-1)<<1 - 1 // an unsigned field has 63 bits at most
	if e.signed {
		highest = int64(uint64(1)<<(e.bits-1) - 1)
		lowest = -highest - 1
	}

	sum = n + by
	tooHigh := sum > highest
	tooLow := sum < lowest
	if (n^sum)&(by^sum) < 0 { // the sum overflows int64: its sign differs from that of both terms
		tooHigh = n > 0
		tooLow = n < 0
	}

	switch {
	case !tooHigh && !tooLow:
		return sum, true
	case overflow == "FAIL":
		return 0, false
	case overflow == "SAT" && tooHigh:
		return highest, true
	case overflow == "SAT":
		return lowest, true
	}
	return e.truncate(uint64(sum)), true
}
