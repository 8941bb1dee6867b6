package script

import (
	"math"
	"strconv"
	"strings"

	lua "github.com/yuin/gopher-lua"
)

// tableCost is about what an empty table takes once something is in it.
const tableCost = 1 << 10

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
		nameConcat: m.concat, nameTable: m.newTable, nameSet: m.set, nameKey: m.newKey,
		"assert": assert, "error": raiseValue,
		"collectgarbage": returnZero, "gcinfo": returnZero, "getmetatable": m.getMetatable,
		"load": m.load, "loadstring": m.loadString, "pcall": m.pcall, "xpcall": m.xpcall, "rawset": m.rawSet,
		"setmetatable": m.setMetatable, "tonumber": toNumber, "tostring": toString,
	})
	for name, f := range m.theirs(lua.OpenBase, "", "ipairs", "next", "pairs", "rawequal", "rawget", "select",
		"type", "unpack") {
		all[name] = f
	}
	all["_VERSION"] = lua.LString("Lua 5.1")
	return "", all
}

func returnZero(l *lua.LState) int {
	l.Push(lua.LNumber(0))
	return 1
}

func (m *machine) newTable(l *lua.LState) int {
	m.budget.take(l, tableCost)
	return 1
}

func (m *machine) newKey(l *lua.LState) int {
	m.grow(l, l.NewTable(), l.Get(1))
	l.SetTop(1)
	return 1
}

// set writes a field. gopher-lua fills an array up to any index.
func (m *machine) set(l *lua.LState) int {
	if t, ok := l.Get(1).(*lua.LTable); ok {
		m.grow(l, t, l.Get(2))
	}
	l.SetTable(l.Get(1), l.Get(2), l.Get(3))
	return 0
}

// grow counts what a table takes for another field.
func (m *machine) grow(l *lua.LState, t *lua.LTable, key lua.LValue) {
	const word, entry = 16, 100
	n, ok := key.(lua.LNumber)
	switch {
	case !ok:
		m.budget.take(l, entry)
	case n > 0 && n < lua.LNumber(lua.MaxArrayIndex) && int(n) > t.Len():
		m.budget.take(l, word*(int(n)-t.Len()))
	}
}

func (m *machine) rawSet(l *lua.LState) int {
	t := m.writable(l, 1)
	m.grow(l, t, l.Get(2))
	l.RawSet(t, l.CheckAny(2), l.CheckAny(3))
	l.SetTop(1)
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
		if l.GetTop() > 1 {
			message = text(l, 2)
		}
		l.RaiseError("%s", message)
	}
	return l.GetTop()
}

func raiseValue(l *lua.LState) int {
	l.Error(l.Get(1), l.OptInt(2, 1))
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
	m.budget.take(l, 100*len(chunk))
	m.budget.work(l, 10*len(chunk))
	code, err := compile(chunk, name)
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
	n := l.GetTop()
	size := 0
	for i := 1; i <= n; i++ {
		switch v := l.Get(i).(type) {
		case lua.LString:
			size += len(v)
		case lua.LNumber:
			size += 8
		default:
			return m.concatPairs(l, n)
		}
	}
	m.budget.take(l, size+textCost)
	joined := make([]byte, 0, size)
	for i := 1; i <= n; i++ {
		joined = appendText(joined, l.Get(i))
	}
	l.Push(lua.LString(joined))
	return 1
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
		l.Push(join)
		l.Push(left)
		l.Push(right)
		l.Call(2, 1)
		right = l.Get(-1)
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
		l.Push(lua.LString(appendText(nil, v)))
		return 1
	}
	l.Push(l.ToStringMeta(v))
	return 1
}

func toNumber(l *lua.LState) int {
	v, base := l.CheckAny(1), l.OptInt(2, 10)
	if base != 10 {
		digits := strings.ToLower(strings.TrimSpace(text(l, 1)))
		if base == 16 {
			digits = strings.TrimPrefix(digits, "0x")
		}
		if base < 2 || base > 36 {
			l.ArgError(2, "base out of range")
		}
		if n, err := strconv.ParseUint(digits, base, 64); err == nil {
			l.Push(lua.LNumber(n))
			return 1
		}
		l.Push(lua.LNil)
		return 1
	}
	if s, ok := v.(lua.LString); ok {
		if n, ok := parseNumber(string(s)); ok {
			v = lua.LNumber(n)
		}
	}
	if v.Type() != lua.LTNumber {
		v = lua.LNil
	}
	l.Push(v)
	return 1
}

// parseNumber reads a number as C does.
func parseNumber(s string) (float64, bool) {
	s = strings.Trim(s, " \t\n\v\f\r")
	digits := strings.TrimLeft(s, "+-")
	if len(s)-len(digits) > 1 || strings.Contains(s, "_") {
		return 0, false
	}
	if len(digits) > 2 && digits[0] == '0' && digits[1]|0x20 == 'x' && !strings.ContainsAny(digits, "pP.") {
		n, err := strconv.ParseUint(digits[2:], 16, 64)
		if s[0] == '-' {
			return -float64(n), err == nil
		}
		return float64(n), err == nil
	}
	n, err := strconv.ParseFloat(s, 64)
	return n, err == nil || math.IsInf(n, 0)
}
