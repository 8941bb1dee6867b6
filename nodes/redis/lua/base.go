package lua

import (
	"errors"
	"maps"
	"math"
	"strconv"
	"strings"

	glua "github.com/yuin/gopher-lua"
)

// This file implements Lua's base library, the operator "..", and the conversions between strings and numbers. To
// charge is to count steps or memory against the limits of the run; see [budget].
//
// A Go function that Lua calls finds its arguments on the stack of l, numbered from 1. It pushes its results, and
// returns their number. The globals and libraries are read-only views, so a table argument is fetched with
// [machine.readable] or [machine.writable], which see through a view or refuse it.

// threadCost is the estimated size of a Lua thread in bytes.
const threadCost = 32 << 10

// stringCost is the estimated overhead of a string in bytes.
const stringCost = 32

// library wraps Go functions as Lua functions.
func (m *machine) library(functions map[string]glua.LGFunction) map[string]glua.LValue {
	all := make(map[string]glua.LValue, len(functions))
	for name, f := range functions {
		all[name] = m.lua.NewFunction(f)
	}
	return all
}

// builtins returns the named functions of one of gopher-lua's own libraries.
func (m *machine) builtins(open glua.LGFunction, library string, names ...string) map[string]glua.LValue {
	from := callValue(m.lua, m.lua.NewFunction(open), glua.LString(library)).(*glua.LTable)
	all := map[string]glua.LValue{}
	for _, name := range names {
		all[name] = from.RawGetString(name)
	}
	return all
}

// openBase returns the global functions. Like the other open methods, it returns the library's name and its fields.
func (m *machine) openBase() (string, map[string]glua.LValue) {
	returnZero := returning(glua.LNumber(0))
	all := m.library(map[string]glua.LGFunction{
		"assert": assert, "error": raiseValue, "collectgarbage": returnZero, "gcinfo": returnZero,
		"getmetatable": m.getMetatable, "setmetatable": m.setMetatable, "load": m.load, "loadstring": m.loadString,
		"pcall": m.pcall, "xpcall": m.xpcall, "rawget": m.baseRawGet, "rawset": m.baseRawSet, "select": selectArgs,
		"next": m.baseNext, "pairs": m.iterator(m.baseNext, glua.LNil), "ipairs": m.iterator(nextItem, glua.LNumber(0)),
		"tonumber": toNumber, "tostring": toString, "unpack": unpack,
	})
	maps.Copy(all, m.builtins(glua.OpenBase, "", "rawequal", "type"))
	all["_VERSION"] = glua.LString("Lua 5.1")
	return "", all
}

// newEnv returns the environment of scripts: the globals, and the functions that the [rewriter] makes scripts call.
// Those functions trust their arguments. So a script must never get hold of the table, or it could call them directly.
func (m *machine) newEnv() *glua.LTable {
	env := m.freeze(m.globals)
	for name, f := range map[string]glua.LGFunction{
		nameConcat: m.concat, nameTable: m.completeTable, nameKey: constructorKey, nameGet: getField, nameSet: m.setField,
		nameLength: lengthOf, nameMod: operator("__mod", modulo), namePow: operator("__pow", power), nameFor: forBound,
		nameCount: m.chargeValue,
	} {
		env.RawSetString(name, m.lua.NewFunction(func(l *glua.LState) int {
			m.budget.steps += 2 // the call replaces one instruction by at least three
			return f(l)
		}))
	}
	return env
}

// chargeValue charges for a value that gopher-lua has just created, and returns the value. It is a function, or the
// table that Lua names "arg".
func (m *machine) chargeValue(l *glua.LState) int {
	switch v := l.Get(1).(type) {
	case *glua.LFunction:
		m.budget.chargeFunction(l, v)
	case *glua.LTable:
		// The table arg holds the arguments of a variadic function, and its field n is their number.
		m.budget.chargeTable(l, v, tableCost+int(glua.LVAsNumber(v.RawGetString("n")))*itemCost)
	}
	return 1
}

// returning returns a function that ignores its arguments, and whose results are values.
func returning(values ...glua.LValue) glua.LGFunction {
	return func(l *glua.LState) int { return push(l, values) }
}

func (m *machine) baseRawGet(l *glua.LState) int {
	l.Push(rawGet(m.readable(l, 1), l.CheckAny(2)))
	return 1
}

func (m *machine) baseRawSet(l *glua.LState) int {
	m.rawSet(l, m.writable(l, 1), l.CheckAny(2), l.CheckAny(3))
	l.SetTop(1)
	return 1
}

// selectArgs implements select. Its results are the last of its arguments, which are on the stack already.
func selectArgs(l *glua.LState) int {
	count := l.GetTop() - 1
	if s, ok := l.Get(1).(glua.LString); ok && strings.HasPrefix(string(s), "#") {
		l.Push(glua.LNumber(count))
		return 1
	}

	from := checkInt(l, 1)
	if from < 0 {
		from += count + 1
	}
	if from < 1 {
		l.ArgError(1, "index out of range")
	}
	return max(0, count-from+1)
}

// pushString returns s as the only result of a library function. The caller has already charged for its memory.
func (m *machine) pushString(l *glua.LState, s string) int {
	m.budget.trackString(s)
	l.Push(glua.LString(s))
	return 1
}

func (m *machine) getMetatable(l *glua.LState) int {
	l.CheckAny(1)
	l.Push(l.GetMetatable(l.Get(1)))
	if t, ok := l.Get(-1).(*glua.LTable); ok {
		if hidden := t.RawGetString("__metatable"); hidden != glua.LNil {
			l.Push(hidden)
		}
	}
	return 1
}

func (m *machine) setMetatable(l *glua.LState) int {
	t := m.writable(l, 1)
	l.CheckTypes(2, glua.LTNil, glua.LTTable)
	if old, ok := t.Metatable.(*glua.LTable); ok && old.RawGetString("__metatable") != glua.LNil {
		l.RaiseError("cannot change a protected metatable")
	}
	l.SetMetatable(t, l.Get(2))
	l.SetTop(1)
	return 1
}

func assert(l *glua.LState) int {
	l.CheckAny(1)
	if !l.ToBool(1) {
		message := "assertion failed!"
		if l.Get(2) != glua.LNil {
			message = checkString(l, 2)
		}
		l.RaiseError("%s", message)
	}
	return l.GetTop()
}

// raiseValue implements error.
func raiseValue(l *glua.LState) int {
	value := l.Get(1)
	level := optInt(l, 2, 1)
	if level > 0 && isStringOrNumber(value) {
		value = glua.LString(checkString(l, 1))
	}
	if _, ok := l.GetStack(level); !ok { // there is no position to prepend
		level = 0
	}
	l.Error(value, level)
	return 0
}

func (m *machine) loadString(l *glua.LState) int {
	return m.loadChunk(l, checkString(l, 1), l.OptString(2, "string"))
}

// load implements load, which calls a function for the pieces of a chunk until it returns none.
func (m *machine) load(l *glua.LState) int {
	f := l.CheckFunction(1)
	name := l.OptString(2, "=(load)")
	var all strings.Builder
	for {
		part, ok := callValue(l, f).(glua.LString)
		if !ok || part == "" {
			break
		}
		m.budget.chargeBytes(l, len(part))
		all.WriteString(string(part))
	}

	return m.loadChunk(l, all.String(), name)
}

// loadChunk compiles a chunk, and pushes it as a function, or else nil and the error. It charges an estimate in
// advance, because the compiler itself counts neither memory nor steps.
func (m *machine) loadChunk(l *glua.LState, chunk, name string) int {
	// The estimate is 100 bytes and 10 steps for each byte of source.
	m.budget.chargeBytes(l, 100*len(chunk)+len(name)) // an error message repeats the name
	m.budget.chargeSteps(l, 10*len(chunk))
	code, err := compile(chunk, name, m.budget.steps)
	if err != nil {
		l.Push(glua.LNil)
		l.Push(glua.LString(err.Error()))
		return 2
	}
	l.Push(m.function(code))
	return 1
}

// concat implements a..b..c. It charges for the result before it allocates it.
func (m *machine) concat(l *glua.LState) int {
	const numberSize = 24 // at most
	n := l.GetTop()
	size := 0
	for i := 1; i <= n; i++ {
		if !isStringOrNumber(l.Get(i)) {
			return m.concatPairs(l, n)
		}
		if s, ok := l.Get(i).(glua.LString); ok {
			size += len(s)
		} else {
			size += numberSize
		}
	}

	m.budget.chargeBytes(l, size+stringCost)
	var joined strings.Builder
	joined.Grow(size)
	for i := 1; i <= n; i++ {
		joined.WriteString(checkString(l, i))
	}
	return m.pushString(l, joined.String())
}

// concatPairs concatenates from right to left, calling __concat for operands that are neither strings nor numbers.
func (m *machine) concatPairs(l *glua.LState, n int) int {
	right := l.Get(n)
	for i := n - 1; i > 0; i-- {
		left := l.Get(i)
		if isStringOrNumber(left) && isStringOrNumber(right) {
			joined := appendString(appendString(nil, left), right)
			m.budget.chargeBytes(l, len(joined))
			right = glua.LString(joined)
			continue
		}

		join := l.GetMetaField(left, "__concat")
		if join == glua.LNil {
			join = l.GetMetaField(right, "__concat")
		}
		if join == glua.LNil {
			invalid := left
			if isStringOrNumber(left) {
				invalid = right
			}
			l.RaiseError("attempt to concatenate a %s value", invalid.Type())
		}
		right = callValue(l, join, left, right)
	}

	l.Push(right)
	return 1
}

func isStringOrNumber(v glua.LValue) bool {
	return v.Type() == glua.LTString || v.Type() == glua.LTNumber
}

// appendString appends a string, or a number in Lua's format.
func appendString(dst []byte, v glua.LValue) []byte {
	if n, ok := v.(glua.LNumber); ok {
		// Lua 5.1 prints numbers with "%.14g".
		return appendNumber(dst, float64(n), 14)
	}
	return append(dst, v.(glua.LString)...)
}

// checkString returns argument n, which must be a string or a number.
func checkString(l *glua.LState, n int) string {
	if n, ok := l.Get(n).(glua.LNumber); ok {
		return string(appendNumber(nil, float64(n), 14))
	}
	if s, ok := l.Get(n).(glua.LString); ok {
		return string(s)
	}
	if n > l.GetTop() {
		l.ArgError(n, "string expected, got no value")
	}
	l.TypeError(n, glua.LTString)
	return ""
}

// appendNumber formats n like C's "%.14g" or "%.17g".
func appendNumber(dst []byte, n float64, digits int) []byte {
	switch {
	// An integer of up to 14 digits is printed in full. Negative zero is left out, because int64 would lose its sign.
	case n == math.Trunc(n) && math.Abs(n) < 1e14 && (n != 0 || !math.Signbit(n)):
		return strconv.AppendInt(dst, int64(n), 10)
	case math.IsInf(n, 1):
		return append(dst, "inf"...)
	case math.IsInf(n, -1):
		return append(dst, "-inf"...)
	case math.IsNaN(n):
		if math.Signbit(n) {
			return append(dst, "-nan"...)
		}
		return append(dst, "nan"...)
	}
	return strconv.AppendFloat(dst, n, 'g', digits, 64)
}

func toString(l *glua.LState) int {
	v := l.CheckAny(1)
	if isStringOrNumber(v) {
		l.Push(glua.LString(checkString(l, 1)))
		return 1
	}
	l.Push(l.ToStringMeta(v))
	return 1
}

// toNumber implements tonumber. In a base other than 10, it reads only integers.
func toNumber(l *glua.LState) int {
	v := l.CheckAny(1)
	base := optInt(l, 2, 10)
	if base != 10 {
		digits, negative := strings.CutPrefix(strings.ToLower(strings.TrimSpace(checkString(l, 1))), "-")
		if !negative {
			digits = strings.TrimPrefix(digits, "+")
		}
		if base == 16 {
			digits = strings.TrimPrefix(digits, "0x")
		}

		if base < 2 || base > 36 {
			l.ArgError(2, "base out of range")
		}

		if n, err := strconv.ParseUint(digits, base, 64); err == nil || errors.Is(err, strconv.ErrRange) {
			if negative && err == nil {
				n = -n // wraps around, like C's strtoul
			}
			l.Push(glua.LNumber(n))
			return 1
		}
		l.Push(glua.LNil)
		return 1
	}

	if n, ok := asNumber(v); ok {
		l.Push(glua.LNumber(n))
	} else {
		l.Push(glua.LNil)
	}
	return 1
}

// parseNumber parses a number like C's strtod.
func parseNumber(s string) (float64, bool) {
	s = strings.Trim(s, " \t\n\v\f\r")
	digits := strings.TrimLeft(s, "+-")
	// Go accepts underscores in some numbers, and C does not.
	if len(s)-len(digits) > 1 || strings.Contains(s, "_") {
		return 0, false
	}
	// Setting the bit 0x20 turns "X" into "x", so this finds a number such as 0x1F without a binary exponent.
	if len(digits) > 2 && digits[0] == '0' && digits[1]|0x20 == 'x' && !strings.ContainsAny(digits, "pP") {
		s += "p0" // Go requires the exponent of a hexadecimal number
	}

	// Like strtod, return an infinity for a number that is out of range.
	n, err := strconv.ParseFloat(s, 64)
	return n, err == nil || math.IsInf(n, 0)
}
