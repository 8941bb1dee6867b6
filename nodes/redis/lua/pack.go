package lua

import (
	"encoding/binary"
	"math"

	glua "github.com/yuin/gopher-lua"
)

// This file implements the library cmsgpack. The hexadecimal constants are the type bytes of MessagePack, with which
// each value begins:
//
//   - 0x00 to 0x7f, 0xe0 to 0xff: a small integer, which is the byte itself
//   - 0x80, 0x90, 0xa0: a short map, array or string, with its length in the low bits
//   - 0xc0: nil; 0xc2, 0xc3: false and true; 0xc4 to 0xc6: binary data
//   - 0xca, 0xcb: floats; 0xcc to 0xcf: unsigned integers; 0xd0 to 0xd3: signed integers
//   - 0xd9 to 0xdb: longer strings; 0xdc, 0xdd: longer arrays; 0xde, 0xdf: longer maps

// maxPackDepth limits the nesting of MessagePack tables. Deeper ones are packed as nil, as in Redis.
const maxPackDepth = 16

func (m *machine) openPack() (string, map[string]glua.LValue) {
	all := m.library(map[string]glua.LGFunction{"pack": m.pack, "unpack": m.unpackAll, "unpack_one": m.unpackOne,
		"unpack_limit": m.unpackLimit})
	all["_NAME"] = glua.LString("cmsgpack")
	all["_VERSION"] = glua.LString("lua-cmsgpack 0.4.0")
	return "cmsgpack", all
}

func (m *machine) pack(l *glua.LState) int {
	if l.GetTop() == 0 {
		l.ArgError(0, "MessagePack pack needs input.")
	}
	var out []byte
	for i := 1; i <= l.GetTop(); i++ {
		out = m.appendPacked(l, out, l.Get(i), 0)
	}
	return m.pushString(l, string(out))
}

// appendPacked appends v, or MessagePack's nil if there is no type for v. It counts the longest possible encoding
// against the script's memory limit (see [budget]): a string has a header of up to 5 bytes, and a number takes up to 9.
func (m *machine) appendPacked(l *glua.LState, out []byte, v glua.LValue, depth int) []byte {
	m.budget.chargeSteps(l, 1)
	switch v := v.(type) {
	case glua.LString:
		m.budget.chargeBytes(l, len(v)+5)
		out = appendStringSize(out, len(v))
		return append(out, v...)
	case glua.LNumber:
		m.budget.chargeBytes(l, 9)
		return packNumber(out, float64(v))
	case glua.LBool:
		if v {
			return append(out, 0xc3)
		}
		return append(out, 0xc2)
	case *glua.LTable:
		if depth < maxPackDepth {
			return m.packTable(l, out, v, depth+1)
		}
	}
	return append(out, 0xc0)
}

// appendSize appends the header for a length n. If n is at most limit, it is combined with the type byte short.
// Otherwise it follows the type byte long as 2 bytes, or long+1 as 4 bytes.
func appendSize(out []byte, n int, short byte, limit int, long byte) []byte {
	switch {
	case n <= limit:
		return append(out, short|byte(n))
	case n <= math.MaxUint16:
		return binary.BigEndian.AppendUint16(append(out, long), uint16(n))
	}
	return binary.BigEndian.AppendUint32(append(out, long+1), uint32(n))
}

// appendStringSize appends the header of a string. Unlike arrays and maps, strings also have a 1-byte length.
func appendStringSize(out []byte, n int) []byte {
	const maxShort = 31
	if maxShort < n && n <= math.MaxUint8 {
		return append(out, 0xd9, byte(n))
	}
	return appendSize(out, n, 0xa0, maxShort, 0xda)
}

// packNumber appends f in the shortest form that represents it exactly.
func packNumber(out []byte, f float64) []byte {
	if f != math.Trunc(f) || math.Abs(f) >= 1<<63 {
		if float64(float32(f)) == f {
			return binary.BigEndian.AppendUint32(append(out, 0xca), math.Float32bits(float32(f)))
		}
		return binary.BigEndian.AppendUint64(append(out, 0xcb), math.Float64bits(f))
	}

	switch n := int64(f); {
	case n >= -32 && n < 128:
		return append(out, byte(n))
	case n >= 0 && n <= math.MaxUint8:
		return append(out, 0xcc, byte(n))
	case n >= 0 && n <= math.MaxUint16:
		return binary.BigEndian.AppendUint16(append(out, 0xcd), uint16(n))
	case n >= 0 && n <= math.MaxUint32:
		return binary.BigEndian.AppendUint32(append(out, 0xce), uint32(n))
	case n >= 0:
		return binary.BigEndian.AppendUint64(append(out, 0xcf), uint64(n))
	case n >= math.MinInt8:
		return append(out, 0xd0, byte(n))
	case n >= math.MinInt16:
		return binary.BigEndian.AppendUint16(append(out, 0xd1), uint16(n))
	case n >= math.MinInt32:
		return binary.BigEndian.AppendUint32(append(out, 0xd2), uint32(n))
	default:
		return binary.BigEndian.AppendUint64(append(out, 0xd3), uint64(n))
	}
}

// packTable packs t as an array if its keys are 1 to n, and as a map otherwise.
func (m *machine) packTable(l *glua.LState, out []byte, t *glua.LTable, depth int) []byte {
	// The keys are 1 to n if all of them are positive integers (list), and the largest (limit) equals their number.
	n := 0
	list := true
	limit := glua.LNumber(0)
	for key := range eachField(t) {
		i, ok := key.(glua.LNumber)
		list = list && ok && i >= 1 && i == glua.LNumber(math.Floor(float64(i)))
		limit = max(limit, i)
		n++
	}
	m.budget.chargeSteps(l, n)

	if list && limit == glua.LNumber(n) {
		out = appendSize(out, n, 0x90, 15, 0xdc)
		for i := range n {
			out = m.appendPacked(l, out, item(t, i+1), depth)
		}
		return out
	}

	out = appendSize(out, n, 0x80, 15, 0xde)
	for key, v := range eachField(t) {
		out = m.appendPacked(l, m.appendPacked(l, out, key, depth), v, depth)
	}
	return out
}

func (m *machine) unpackAll(l *glua.LState) int {
	return m.unpack(l, math.MaxInt, 0, false)
}

func (m *machine) unpackOne(l *glua.LState) int {
	return m.unpack(l, 1, optInt(l, 2, 0), true)
}

func (m *machine) unpackLimit(l *glua.LState) int {
	return m.unpack(l, max(0, optInt(l, 2, 0)), optInt(l, 3, 0), true)
}

// unpack pushes up to limit values, starting at the offset from. If withOffset is set, it first pushes the offset at
// which it stopped, or -1 at the end of the input.
func (m *machine) unpack(l *glua.LState, limit, from int, withOffset bool) int {
	data := checkString(l, 1)
	if from < 0 || from > len(data) {
		l.RaiseError("Start offset %d greater than input length %d.", from, len(data))
	}

	u := unpacker{m: m, l: l, data: data[from:]}
	values := []glua.LValue{}
	for len(u.data) > 0 && len(values) < limit {
		m.budget.chargeBytes(l, 2*itemCost) // here and on the stack
		values = append(values, u.value(0))
	}

	n := 0
	if withOffset {
		at := glua.LNumber(-1)
		if len(u.data) > 0 {
			at = glua.LNumber(len(data) - len(u.data))
		}
		l.Push(at)
		n++
	}
	return n + push(l, values)
}

// unpacker decodes MessagePack. data is the input that it has not read yet.
type unpacker struct {
	m    *machine
	l    *glua.LState
	data string
}

// next consumes and returns n bytes.
func (u *unpacker) next(n int) string {
	if n > len(u.data) {
		u.l.RaiseError("Missing bytes in input.")
	}
	part := u.data[:n]
	u.data = u.data[n:]
	return part
}

func (u *unpacker) uint(size int) (n uint64) {
	for _, c := range []byte(u.next(size)) {
		n = n<<8 | uint64(c)
	}
	return n
}

// length reads the length of a string or a table. It caps the length at MaxInt32, because a greater one would become
// negative on a 32-bit system.
func (u *unpacker) length(size int) int { return int(min(u.uint(size), math.MaxInt32)) }

// value decodes one value. Within a range of type bytes, each next one doubles the size of the number or length.
func (u *unpacker) value(depth int) glua.LValue {
	u.m.budget.chargeSteps(u.l, 1)
	if depth > maxJSONDepth {
		u.l.RaiseError("Bad data format in input.")
	}

	switch c := byte(u.uint(1)); {
	case c < 0x80 || c >= 0xe0:
		return glua.LNumber(int8(c))
	case c < 0x90:
		return u.table(int(c&15), true, depth)
	case c < 0xa0:
		return u.table(int(c&15), false, depth)
	case c < 0xc0:
		return glua.LString(u.next(int(c & 31)))
	case c == 0xc0:
		return glua.LNil
	case c == 0xc2 || c == 0xc3:
		return glua.LBool(c == 0xc3)
	case c >= 0xc4 && c <= 0xc6:
		return glua.LString(u.next(u.length(1 << (c - 0xc4))))
	case c == 0xca:
		return glua.LNumber(math.Float32frombits(uint32(u.uint(4))))
	case c == 0xcb:
		return glua.LNumber(math.Float64frombits(u.uint(8)))
	case c >= 0xcc && c <= 0xcf:
		return glua.LNumber(u.uint(1 << (c - 0xcc)))
	case c >= 0xd0 && c <= 0xd3:
		// Shift left and back to extend the sign.
		bytes := 1 << (c - 0xd0)
		free := 64 - 8*bytes
		return glua.LNumber(int64(u.uint(bytes)<<free) >> free)
	case c >= 0xd9 && c <= 0xdb:
		return glua.LString(u.next(u.length(1 << (c - 0xd9))))
	case c >= 0xdc && c <= 0xdf:
		// An even type byte has a length of 2 bytes, and an odd one of 4. The last two of the four are maps.
		return u.table(u.length(2<<(c&1)), c >= 0xde, depth)
	}
	u.l.RaiseError("Bad data format in input.")
	return nil
}

// table decodes n elements of an array, or n pairs of a map if pairs is set.
func (u *unpacker) table(n int, pairs bool, depth int) glua.LValue {
	t := u.l.CreateTable(0, 0)
	u.m.budget.chargeTable(u.l, t, tableCost)
	for i := range n {
		key := glua.LValue(glua.LNumber(i + 1))
		if pairs {
			key = u.value(depth + 1)
		}
		// Neither nil nor NaN can be the key of a Lua table.
		if key == glua.LNil {
			u.l.RaiseError("Bad data format in input.")
		}
		if f, ok := key.(glua.LNumber); ok && math.IsNaN(float64(f)) {
			u.l.RaiseError("Bad data format in input.")
		}
		u.m.rawSet(u.l, t, key, u.value(depth+1))
	}
	return t
}
