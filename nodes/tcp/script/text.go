package script

import (
	"fmt"
	"math"
	"slices"
	"strings"

	lua "github.com/yuin/gopher-lua"
)

// openString makes the functions for strings, which are methods of each.
func (m *machine) openString() (string, map[string]lua.LValue) {
	all := m.library(map[string]lua.LGFunction{
		"byte": toBytes, "char": m.fromBytes, "find": m.find, "format": m.format, "gmatch": m.eachMatch,
		"gfind": m.eachMatch, "gsub": m.replace, "len": length, "lower": m.mapBytes(lowerByte), "match": m.firstMatch,
		"rep": m.repeat, "reverse": m.reverse, "sub": part, "upper": m.mapBytes(upperByte),
	})
	methods, meta := m.lua.NewTable(), m.lua.NewTable()
	for name, f := range all {
		methods.RawSetString(name, f)
	}
	meta.RawSetString("__index", methods)
	meta.RawSetString("__metatable", lua.LFalse)
	m.lua.SetMetatable(lua.LString(""), meta)
	return "string", all
}

// position turns a place that may count from the end into one from 0 on.
func position(n, size int) int {
	if n < 0 {
		n = max(0, n+size+1)
	}
	return n
}

// number is argument n, or what it is without.
func number(l *lua.LState, n, without int) int {
	if l.Get(n) == lua.LNil {
		return without
	}
	f := math.Trunc(float64(l.CheckNumber(n)))
	if math.IsNaN(f) {
		return 0
	}
	return int(max(math.MinInt32, min(f, math.MaxInt32)))
}

func length(l *lua.LState) int {
	l.Push(lua.LNumber(len(text(l, 1))))
	return 1
}

func part(l *lua.LState) int {
	s := text(l, 1)
	l.CheckNumber(2)
	from, to := max(1, position(number(l, 2, 1), len(s))), min(position(number(l, 3, -1), len(s)), len(s))
	if from > to {
		l.Push(lua.LString(""))
	} else {
		l.Push(lua.LString(s[from-1 : to]))
	}
	return 1
}

func toBytes(l *lua.LState) int {
	s := text(l, 1)
	from := position(number(l, 2, 1), len(s))
	to := min(position(number(l, 3, from), len(s)), len(s))
	from = max(1, from)
	for i := from; i <= to; i++ {
		l.Push(lua.LNumber(s[i-1]))
	}
	return max(0, to-from+1)
}

func (m *machine) fromBytes(l *lua.LState) int {
	s := make([]byte, l.GetTop())
	m.budget.take(l, len(s))
	for i := range s {
		c := l.CheckNumber(i + 1)
		if c < 0 || c > 255 {
			l.ArgError(i+1, "invalid value")
		}
		s[i] = byte(c)
	}
	l.Push(lua.LString(s))
	return 1
}

func (m *machine) repeat(l *lua.LState) int {
	s, n := text(l, 1), 0
	if l.CheckNumber(2) > 0 {
		n = number(l, 2, 0)
	}
	if len(s) == 0 {
		n = 0
	} else if n > m.budget.mostBytes/len(s) {
		m.budget.take(l, m.budget.mostBytes+1)
	}
	m.budget.take(l, n*len(s))
	l.Push(lua.LString(strings.Repeat(s, n)))
	return 1
}

func (m *machine) reverse(l *lua.LState) int {
	s := text(l, 1)
	m.budget.take(l, len(s))
	b := []byte(s)
	slices.Reverse(b)
	l.Push(lua.LString(b))
	return 1
}

func lowerByte(c byte) byte {
	if 'A' <= c && c <= 'Z' {
		c += 'a' - 'A'
	}
	return c
}

func upperByte(c byte) byte {
	if 'a' <= c && c <= 'z' {
		c -= 'a' - 'A'
	}
	return c
}

func (m *machine) mapBytes(f func(byte) byte) lua.LGFunction {
	return func(l *lua.LState) int {
		s := text(l, 1)
		m.budget.take(l, len(s))
		b := []byte(s)
		for i, c := range b {
			b[i] = f(c)
		}
		l.Push(lua.LString(b))
		return 1
	}
}

// special are the characters that mean more than themselves in a pattern.
const special = "^$*+?.([%-"

func (m *machine) find(l *lua.LState) int {
	s, pattern := text(l, 1), text(l, 2)
	at := max(0, min(position(number(l, 3, 1), len(s))-1, len(s)))
	if l.ToBool(4) || !strings.ContainsAny(pattern, special) {
		m.budget.work(l, len(s)/16)
		from := strings.Index(s[at:], pattern)
		if from < 0 {
			l.Push(lua.LNil)
			return 1
		}
		l.Push(lua.LNumber(at + from + 1))
		l.Push(lua.LNumber(at + from + len(pattern)))
		return 2
	}
	match := m.matcher(l, s, pattern)
	from, to := match.find(at)
	if from < 0 {
		l.Push(lua.LNil)
		return 1
	}
	l.Push(lua.LNumber(from + 1))
	l.Push(lua.LNumber(to))
	return 2 + match.push(l, from, to, false)
}

func (m *machine) firstMatch(l *lua.LState) int {
	s := text(l, 1)
	match := m.matcher(l, s, text(l, 2))
	from, to := match.find(max(0, min(position(number(l, 3, 1), len(s))-1, len(s))))
	if from < 0 {
		l.Push(lua.LNil)
		return 1
	}
	return match.push(l, from, to, true)
}

func (m *machine) eachMatch(l *lua.LState) int {
	s, pattern, at := text(l, 1), text(l, 2), 0
	l.Push(l.NewFunction(func(l *lua.LState) int {
		match := m.matcher(l, s, pattern)
		from, to := -1, -1
		if at <= len(s) {
			from, to = match.find(at)
		}
		if from < 0 {
			l.Push(lua.LNil)
			return 1
		}
		if at = to; from == to {
			at++
		}
		return match.push(l, from, to, true)
	}))
	return 1
}

func (m *machine) replace(l *lua.LState) int {
	s, pattern, with := text(l, 1), text(l, 2), l.Get(3)
	if !isText(with) && with.Type() != lua.LTTable && with.Type() != lua.LTFunction {
		l.ArgError(3, "string/function/table expected")
	}
	most := number(l, 4, len(s)+1)
	match := m.matcher(l, s, pattern)
	anchored := strings.HasPrefix(pattern, "^")
	var out []byte
	at, n := 0, 0
	for n < most {
		from, to := match.find(at)
		if from < 0 {
			break
		}
		n++
		before := len(out)
		out = match.substitute(append(out, s[at:from]...), with, from, to)
		if at = to; from == to {
			if at < len(s) {
				out = append(out, s[at])
			}
			at++
		}
		m.budget.take(l, len(out)-before)
		if at > len(s) || anchored {
			break
		}
	}
	if at < len(s) {
		m.budget.take(l, len(s)-at)
		out = append(out, s[at:]...)
	}
	l.Push(lua.LString(out))
	l.Push(lua.LNumber(n))
	return 2
}

// substitute appends what is to stand in place of a match.
func (m *matcher) substitute(out []byte, with lua.LValue, from, to int) []byte {
	var value lua.LValue
	switch w := with.(type) {
	case *lua.LTable:
		value = m.l.GetTable(w, m.value(0, from, to))
	case *lua.LFunction:
		m.l.Push(w)
		m.l.Call(m.push(m.l, from, to, true), 1)
		value = m.l.Get(-1)
		m.l.Pop(1)
	default:
		return m.expand(out, string(appendText(nil, with)), from, to)
	}
	if lua.LVIsFalse(value) {
		return append(out, m.text[from:to]...)
	}
	if !isText(value) {
		m.l.RaiseError("invalid replacement value (a %s)", value.Type())
	}
	return appendText(out, value)
}

// expand appends a text in which %1 is the first capture.
func (m *matcher) expand(out []byte, with string, from, to int) []byte {
	for i := 0; i < len(with); i++ {
		if with[i] != '%' || i+1 == len(with) {
			out = append(out, with[i])
			continue
		}
		i++
		before := len(out)
		switch {
		case !isDigit(with[i]):
			out = append(out, with[i])
		case with[i] == '0':
			out = append(out, m.text[from:to]...)
		default:
			out = appendText(out, m.value(int(with[i]-'1'), from, to))
		}
		m.budget.take(m.l, len(out)-before)
	}
	return out
}

// format writes values as C's printf does.
func (m *machine) format(l *lua.LState) int {
	layout, next := text(l, 1), 1
	var out []byte
	for i := 0; i < len(layout); i++ {
		if layout[i] != '%' {
			out = append(out, layout[i])
			continue
		}
		if i++; i < len(layout) && layout[i] == '%' {
			out = append(out, '%')
			continue
		}
		end := i
		for end < len(layout) && strings.IndexByte("-+ #0123456789.", layout[end]) >= 0 {
			end++
		}
		if end == len(layout) {
			l.RaiseError("invalid option '%%%s' to 'format'", layout[i:])
		}
		if next++; next > l.GetTop() {
			l.ArgError(next, "no value")
		}
		before := len(out)
		out = appendFormat(l, out, layout[i:end], layout[end], next)
		m.budget.take(l, len(out)-before)
		i = end
	}
	m.budget.take(l, len(out))
	l.Push(lua.LString(out))
	return 1
}

// appendFormat writes argument n by one verb, with what stands between % and that.
func appendFormat(l *lua.LState, out []byte, flags string, verb byte, n int) []byte {
	width, digits, precise := strings.Cut(strings.TrimLeft(flags, "-+ #0"), ".")
	if len(width) > 2 || len(digits) > 2 || strings.ContainsAny(width+digits, "-+ #.") {
		l.RaiseError("invalid format (width or precision too long)")
	}
	switch verb {
	case 'c':
		return append(out, byte(l.CheckNumber(n)))
	case 'd', 'i':
		return fmt.Appendf(out, "%"+flags+"d", int64(l.CheckNumber(n)))
	case 'u':
		return fmt.Appendf(out, "%"+flags+"d", uint64(int64(l.CheckNumber(n))))
	case 'o', 'x', 'X':
		return fmt.Appendf(out, "%"+flags+string(verb), uint64(int64(l.CheckNumber(n))))
	case 'e', 'E', 'f', 'g', 'G':
		f := float64(l.CheckNumber(n))
		if math.IsInf(f, 0) || math.IsNaN(f) {
			return pad(out, appendNumber(nil, f, 14), width, flags)
		}
		if !precise {
			flags += ".6"
		}
		return fmt.Appendf(out, "%"+flags+string(verb), f)
	case 'q':
		return quote(out, text(l, n))
	case 's':
		s := []byte(text(l, n))
		if precise {
			most := 0
			_, _ = fmt.Sscan(digits, &most)
			s = s[:min(most, len(s))]
		}
		return pad(out, s, width, flags)
	}
	l.RaiseError("invalid option '%%%s%c' to 'format'", flags, verb)
	return out
}

// pad appends s with spaces, in front of it unless the flags say behind.
func pad(out, s []byte, width, flags string) []byte {
	size := 0
	_, _ = fmt.Sscan(width, &size)
	spaces := strings.Repeat(" ", max(0, size-len(s)))
	if strings.Contains(flags, "-") {
		return append(append(out, s...), spaces...)
	}
	return append(append(out, spaces...), s...)
}

// quote appends a string as it stands in a Lua program.
func quote(out []byte, s string) []byte {
	out = append(out, '"')
	for i := range len(s) {
		switch c := s[i]; c {
		case '"', '\\', '\n':
			out = append(out, '\\', c)
		case '\r':
			out = append(out, `\r`...)
		case 0:
			out = append(out, `\000`...)
		default:
			out = append(out, c)
		}
	}
	return append(out, '"')
}
