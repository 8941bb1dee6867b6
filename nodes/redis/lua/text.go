package lua

import (
	"slices"
	"strings"

	glua "github.com/yuin/gopher-lua"
)

// openString returns the string library, and installs it as the methods of strings. Its functions charge the run's
// [budget] for each new string. Lua's positions start at 1, and a range includes its end.
func (m *machine) openString() (string, map[string]glua.LValue) {
	all := m.library(map[string]glua.LGFunction{
		"byte": stringByte, "char": m.stringChar, "find": m.find, "format": m.format, "gmatch": m.gmatch,
		"gfind": m.gmatch, "gsub": m.gsub, "len": stringLen, "lower": m.mapBytes(lowerByte), "match": m.firstMatch,
		"rep": m.repeat, "reverse": m.reverse, "sub": substring, "upper": m.mapBytes(upperByte),
	})

	methods := m.lua.NewTable()
	meta := m.lua.SetFuncs(m.lua.NewTable(), stringOperators())
	for name, f := range all {
		methods.RawSetString(name, f)
	}
	meta.RawSetString("__index", methods)
	meta.RawSetString("__metatable", glua.LFalse)
	m.lua.SetMetatable(glua.LString(""), meta)
	return "string", all
}

// position converts a negative position, which counts from the end, to a positive one.
func position(n, size int) int {
	if n < 0 {
		n = max(0, n+size+1)
	}
	return n
}

// optInt returns argument n as an integer, or fallback if it is nil or missing.
func optInt(l *glua.LState, n, fallback int) int {
	if l.Get(n) == glua.LNil {
		return fallback
	}
	return checkInt(l, n)
}

func stringLen(l *glua.LState) int {
	l.Push(glua.LNumber(len(checkString(l, 1))))
	return 1
}

func substring(l *glua.LState) int {
	s := checkString(l, 1)
	from := max(1, position(checkInt(l, 2), len(s)))
	to := min(position(optInt(l, 3, -1), len(s)), len(s))
	if from > to {
		l.Push(glua.LString(""))
	} else {
		l.Push(glua.LString(s[from-1 : to]))
	}
	return 1
}

func stringByte(l *glua.LState) int {
	s := checkString(l, 1)
	from := position(optInt(l, 2, 1), len(s))
	to := min(position(optInt(l, 3, from), len(s)), len(s))
	from = max(1, from)
	for i := from; i <= to; i++ {
		l.Push(glua.LNumber(s[i-1]))
	}
	return max(0, to-from+1)
}

func (m *machine) stringChar(l *glua.LState) int {
	s := make([]byte, l.GetTop())
	m.budget.chargeBytes(l, len(s))
	for i := range s {
		c := checkInt(l, i+1)
		if c < 0 || c > 255 {
			l.ArgError(i+1, "invalid value")
		}
		s[i] = byte(c)
	}
	return m.pushString(l, string(s))
}

// repeat implements string.rep.
func (m *machine) repeat(l *glua.LState) int {
	s := checkString(l, 1)
	n := max(0, checkInt(l, 2))
	if len(s) == 0 {
		n = 0
	} else if n > m.budget.maxBytes/len(s) {
		// The result cannot fit, and the product below could overflow. Charging more than the limit stops the run.
		m.budget.chargeBytes(l, m.budget.maxBytes+1)
	}
	m.budget.chargeBytes(l, n*len(s))
	return m.pushString(l, strings.Repeat(s, n))
}

func (m *machine) reverse(l *glua.LState) int {
	s := checkString(l, 1)
	m.budget.chargeBytes(l, len(s))
	b := []byte(s)
	slices.Reverse(b)
	return m.pushString(l, string(b))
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

// mapBytes returns a function that applies f to each byte of a string.
func (m *machine) mapBytes(f func(byte) byte) glua.LGFunction {
	return func(l *glua.LState) int {
		s := checkString(l, 1)
		m.budget.chargeBytes(l, len(s))
		b := []byte(s)
		for i, c := range b {
			b[i] = f(c)
		}
		return m.pushString(l, string(b))
	}
}

// patternSpecials are the characters with a special meaning in a pattern.
const patternSpecials = "^$*+?.([%-"

// find implements string.find.
func (m *machine) find(l *glua.LState) int {
	s := checkString(l, 1)
	pattern := checkString(l, 2)
	// The third argument is the position at which to start. at is the same as an offset from 0, clamped to the string.
	at := max(0, min(position(optInt(l, 3, 1), len(s))-1, len(s)))

	// A plain search, which the fourth argument requests, needs no matcher. Nor does a pattern without special
	// characters. Such a search is charged one step of the budget for every 16 bytes.
	if l.ToBool(4) || !strings.ContainsAny(pattern, patternSpecials) {
		m.budget.chargeSteps(l, len(s)/16)
		from := strings.Index(s[at:], pattern)
		if from < 0 {
			l.Push(glua.LNil)
			return 1
		}
		l.Push(glua.LNumber(at + from + 1))
		l.Push(glua.LNumber(at + from + len(pattern)))
		return 2
	}

	match := m.matcher(l, s, pattern)
	from, to := match.find(at)
	if from < 0 {
		l.Push(glua.LNil)
		return 1
	}
	l.Push(glua.LNumber(from + 1))
	l.Push(glua.LNumber(to))
	// Without captures, string.find returns only the positions. string.match returns the whole match instead.
	return 2 + match.push(l, from, to, false)
}

// firstMatch implements string.match.
func (m *machine) firstMatch(l *glua.LState) int {
	s := checkString(l, 1)
	match := m.matcher(l, s, checkString(l, 2))
	from, to := match.find(max(0, min(position(optInt(l, 3, 1), len(s))-1, len(s))))
	if from < 0 {
		l.Push(glua.LNil)
		return 1
	}
	return match.push(l, from, to, true)
}

// gmatch implements string.gmatch, which returns an iterator over the matches.
func (m *machine) gmatch(l *glua.LState) int {
	s := checkString(l, 1)
	pattern := checkString(l, 2)
	at := 0
	// In gmatch a leading ^ is not an anchor, so escape it.
	if strings.HasPrefix(pattern, "^") {
		m.budget.chargeBytes(l, len(pattern))
		pattern = "%" + pattern
	}

	iterator := l.NewFunction(func(l *glua.LState) int {
		match := m.matcher(l, s, pattern)
		from := -1
		to := -1
		if at <= len(s) {
			from, to = match.find(at)
		}
		if from < 0 {
			return 0
		}
		at = to
		// Advance past an empty match, or it would be found forever.
		if from == to {
			at++
		}
		return match.push(l, from, to, true)
	})

	m.budget.chargeFunction(l, iterator)
	l.Push(iterator)
	return 1
}

// gsub implements string.gsub. It returns the new string and the number of replacements.
func (m *machine) gsub(l *glua.LState) int {
	s := checkString(l, 1)
	pattern := checkString(l, 2)
	with := l.Get(3)
	if !isStringOrNumber(with) && with.Type() != glua.LTTable && with.Type() != glua.LTFunction {
		l.ArgError(3, "string/function/table expected")
	}
	limit := optInt(l, 4, len(s)+1)

	match := m.matcher(l, s, pattern)
	anchored := strings.HasPrefix(pattern, "^")
	var out []byte
	at := 0
	n := 0
	for n < limit {
		from, to := match.find(at)
		if from < 0 {
			break
		}
		n++
		before := len(out)
		out = match.substitute(append(out, s[at:from]...), with, from, to)
		at = to
		// After an empty match, copy one byte, or the same match would be found again.
		if from == to {
			if at < len(s) {
				out = append(out, s[at])
			}
			at++
		}
		m.budget.chargeBytes(l, len(out)-before)
		if at > len(s) || anchored {
			break
		}
	}

	if at < len(s) {
		m.budget.chargeBytes(l, len(s)-at)
		out = append(out, s[at:]...)
	}
	return m.pushString(l, string(out)) + pushNumbers(l, float64(n))
}

// substitute appends the replacement for one match.
func (m *matcher) substitute(out []byte, with glua.LValue, from, to int) []byte {
	var value glua.LValue
	switch w := with.(type) {
	case *glua.LTable:
		value = index(m.l, w, m.value(0, from, to))
	case *glua.LFunction:
		m.l.Push(w)
		m.l.Call(m.push(m.l, from, to, true), 1)
		value = m.l.Get(-1)
		m.l.Pop(1)
	default:
		return m.expand(out, string(appendString(nil, with)), from, to)
	}

	// If the table or the function yields false or nil, the match stays as it is.
	if glua.LVIsFalse(value) {
		return append(out, m.text[from:to]...)
	}
	if !isStringOrNumber(value) {
		m.l.RaiseError("invalid replacement value (a %s)", value.Type())
	}
	return appendString(out, value)
}

// expand appends with, replacing %0 by the match and %1 to %9 by the captures.
//
// It charges the budget as it goes, because one replacement can repeat a long match many times. At the end it refunds
// those charges, because the caller then charges for the whole replacement.
func (m *matcher) expand(out []byte, with string, from, to int) []byte {
	counted := 0
	defer func() { m.budget.bytes += counted }()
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
			out = appendString(out, m.value(int(with[i]-'1'), from, to))
		}
		counted += len(out) - before
		m.budget.chargeBytes(m.l, len(out)-before)
	}
	return out
}
