package script

import (
	"errors"
	"maps"
	"math"
	"strconv"
	"strings"

	lua "github.com/yuin/gopher-lua"
)

// threadCost is what a coroutine takes.
const threadCost = 32 << 10

// textCost is what a short string takes beside its bytes.
const textCost = 32

// library makes functions of Lua of those of Go.
func (m *machine) library(functions map[string]lua.LGFunction) map[string]lua.LValue {
	all := make(map[string]lua.LValue, len(functions))
	for name, f := range functions {
		all[name] = m.lua.NewFunction(f)
	}
	return all
}

// theirs are functions of a library of gopher-lua.
func (m *machine) theirs(open lua.LGFunction, library string, names ...string) map[string]lua.LValue {
	m.lua.Push(m.lua.NewFunction(open))
	m.lua.Push(lua.LString(library))
	m.lua.Call(1, 1)
	from := m.lua.Get(-1).(*lua.LTable)
	m.lua.Pop(1)
	all := map[string]lua.LValue{}
	for _, name := range names {
		all[name] = from.RawGetString(name)
	}
	return all
}

func (m *machine) openBase() (string, map[string]lua.LValue) {
	all := m.library(map[string]lua.LGFunction{
		"assert": assert, "error": raiseValue, "collectgarbage": returnZero, "gcinfo": returnZero,
		"getmetatable": m.getMetatable, "setmetatable": m.setMetatable, "load": m.load, "loadstring": m.loadString,
		"pcall": m.pcall, "xpcall": m.xpcall, "rawget": m.baseRawGet, "rawset": m.baseRawSet, "select": selectArgs,
		"next": m.baseNext, "pairs": m.iterator(m.baseNext, lua.LNil), "ipairs": m.iterator(nextItem, lua.LNumber(0)),
		"tonumber": toNumber, "tostring": toString, "unpack": unpack,
	})
	maps.Copy(all, m.theirs(lua.OpenBase, "", "rawequal", "type"))
	all["_VERSION"] = lua.LString("Lua 5.1")
	return "", all
}

// newEnv returns the environment of scripts: the globals, and the functions that rewritten code calls. These trust
// their arguments, so the table must never become a value of a script.
func (m *machine) newEnv() *lua.LTable {
	env := m.freeze(m.globals)
	for name, f := range map[string]lua.LGFunction{
		nameConcat: m.concat, nameTable: m.completeTable, nameKey: constructorKey, nameGet: getField, nameSet: m.setField,
		nameLength: lengthOf, nameMod: operator("__mod", modulo), namePow: operator("__pow", power), nameFor: forBound,
		nameCount: m.count,
	} {
		env.RawSetString(name, m.lua.NewFunction(func(l *lua.LState) int {
			m.budget.steps += 2 // the call replaces one instruction by at least three
			return f(l)
		}))
	}
	return env
}

// count counts the memory of a value that gopher-lua has just created, a function or the table arg, and returns it.
func (m *machine) count(l *lua.LState) int {
	switch v := l.Get(1).(type) {
	case *lua.LFunction:
		m.budget.takeForFunction(l, v)
	case *lua.LTable:
		m.budget.takeForTable(l, v, tableCost+int(lua.LVAsNumber(v.RawGetString("n")))*itemCost)
	}
	return 1
}

func returnZero(l *lua.LState) int {
	l.Push(lua.LNumber(0))
	return 1
}

func (m *machine) baseRawGet(l *lua.LState) int {
	l.Push(rawGet(m.readable(l, 1), l.CheckAny(2)))
	return 1
}

func (m *machine) baseRawSet(l *lua.LState) int {
	m.rawSet(l, m.writable(l, 1), l.CheckAny(2), l.CheckAny(3))
	l.SetTop(1)
	return 1
}

func selectArgs(l *lua.LState) int {
	count := l.GetTop() - 1
	if s, ok := l.Get(1).(lua.LString); ok && strings.HasPrefix(string(s), "#") {
		l.Push(lua.LNumber(count))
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

// pushString returns s as the only result of a library function, which has counted its memory.
func (m *machine) pushString(l *lua.LState, s string) int {
	m.budget.trackString(s)
	l.Push(lua.LString(s))
	return 1
}

func (m *machine) getMetatable(l *lua.LState) int {
	l.CheckAny(1)
	l.Push(l.GetMetatable(l.Get(1)))
	if t, ok := l.Get(-1).(*lua.LTable); ok {
		if hidden := t.RawGetString("__metatable"); hidden != lua.LNil {
			l.Push(hidden)
		}
	}
	return 1
}

func (m *machine) setMetatable(l *lua.LState) int {
	t := m.writable(l, 1)
	l.CheckTypes(2, lua.LTNil, lua.LTTable)
	if old, ok := t.Metatable.(*lua.LTable); ok && old.RawGetString("__metatable") != lua.LNil {
		l.RaiseError("cannot change a protected metatable")
	}
	l.SetMetatable(t, l.Get(2))
	l.SetTop(1)
	return 1
}

func assert(l *lua.LState) int {
	l.CheckAny(1)
	if !l.ToBool(1) {
		message := "assertion failed!"
		if l.Get(2) != lua.LNil {
			message = text(l, 2)
		}
		l.RaiseError("%s", message)
	}
	return l.GetTop()
}

func raiseValue(l *lua.LState) int {
	value, level := l.Get(1), number(l, 2, 1)
	if level > 0 && isText(value) {
		value = lua.LString(text(l, 1))
	}
	if _, ok := l.GetStack(level); !ok { // there is no position to prepend
		level = 0
	}
	l.Error(value, level)
	return 0
}

func (m *machine) loadString(l *lua.LState) int {
	return m.loadText(l, text(l, 1), l.OptString(2, "string"))
}

func (m *machine) load(l *lua.LState) int {
	f, name := l.CheckFunction(1), l.OptString(2, "=(load)")
	var all strings.Builder
	for {
		l.Push(f)
		l.Call(0, 1)
		part, ok := l.Get(-1).(lua.LString)
		l.Pop(1)
		if !ok || part == "" {
			break
		}
		m.budget.take(l, len(part))
		all.WriteString(string(part))
	}
	return m.loadText(l, all.String(), name)
}

func (m *machine) loadText(l *lua.LState, chunk, name string) int {
	m.budget.take(l, 100*len(chunk)+len(name)) // an error message repeats the name
	m.budget.work(l, 10*len(chunk))
	code, err := compile(chunk, name, m.budget.steps)
	if err != nil {
		l.Push(lua.LNil)
		l.Push(lua.LString(err.Error()))
		return 2
	}
	l.Push(m.function(code))
	return 1
}

// concat is what a..b..c calls.
func (m *machine) concat(l *lua.LState) int {
	const numberSize = 24 // at most
	n := l.GetTop()
	size := 0
	for i := 1; i <= n; i++ {
		if !isText(l.Get(i)) {
			return m.concatPairs(l, n)
		}
		if s, ok := l.Get(i).(lua.LString); ok {
			size += len(s)
		} else {
			size += numberSize
		}
	}
	m.budget.take(l, size+textCost)
	var joined strings.Builder
	joined.Grow(size)
	for i := 1; i <= n; i++ {
		joined.WriteString(text(l, i))
	}
	return m.pushString(l, joined.String())
}

// concatPairs joins from the right, by the metatable of what is no text.
func (m *machine) concatPairs(l *lua.LState, n int) int {
	right := l.Get(n)
	for i := n - 1; i > 0; i-- {
		left := l.Get(i)
		if isText(left) && isText(right) {
			joined := appendText(appendText(nil, left), right)
			m.budget.take(l, len(joined))
			right = lua.LString(joined)
			continue
		}
		join := l.GetMetaField(left, "__concat")
		if join == lua.LNil {
			join = l.GetMetaField(right, "__concat")
		}
		if join == lua.LNil {
			wrong := left
			if isText(left) {
				wrong = right
			}
			l.RaiseError("attempt to concatenate a %s value", wrong.Type())
		}
		right = callValue(l, join, left, right)
	}
	l.Push(right)
	return 1
}

func isText(v lua.LValue) bool { return v.Type() == lua.LTString || v.Type() == lua.LTNumber }

// appendText appends a string or a number as Lua writes it.
func appendText(dst []byte, v lua.LValue) []byte {
	if n, ok := v.(lua.LNumber); ok {
		return appendNumber(dst, float64(n), 14)
	}
	return append(dst, v.(lua.LString)...)
}

// text is argument n, a string or a number.
func text(l *lua.LState, n int) string {
	if n, ok := l.Get(n).(lua.LNumber); ok {
		return string(appendNumber(nil, float64(n), 14))
	}
	if s, ok := l.Get(n).(lua.LString); ok {
		return string(s)
	}
	if n > l.GetTop() {
		l.ArgError(n, "string expected, got no value")
	}
	l.TypeError(n, lua.LTString)
	return ""
}

// appendNumber writes a number as C does by "%.14g" or "%.17g".
func appendNumber(dst []byte, n float64, digits int) []byte {
	switch {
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

func toString(l *lua.LState) int {
	v := l.CheckAny(1)
	if isText(v) {
		l.Push(lua.LString(text(l, 1)))
		return 1
	}
	l.Push(l.ToStringMeta(v))
	return 1
}

func toNumber(l *lua.LState) int {
	v, base := l.CheckAny(1), number(l, 2, 10)
	if base != 10 {
		digits, negative := strings.CutPrefix(strings.ToLower(strings.TrimSpace(text(l, 1))), "-")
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
			l.Push(lua.LNumber(n))
			return 1
		}
		l.Push(lua.LNil)
		return 1
	}
	if n, ok := asNumber(v); ok {
		l.Push(lua.LNumber(n))
	} else {
		l.Push(lua.LNil)
	}
	return 1
}

// parseNumber reads a number as C does.
func parseNumber(s string) (float64, bool) {
	s = strings.Trim(s, " \t\n\v\f\r")
	digits := strings.TrimLeft(s, "+-")
	if len(s)-len(digits) > 1 || strings.Contains(s, "_") {
		return 0, false
	}
	if len(digits) > 2 && digits[0] == '0' && digits[1]|0x20 == 'x' && !strings.ContainsAny(digits, "pP") {
		s += "p0" // Go requires the exponent of a hexadecimal number
	}
	n, err := strconv.ParseFloat(s, 64)
	return n, err == nil || math.IsInf(n, 0)
}
