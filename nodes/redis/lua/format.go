package lua

import (
	"fmt"
	"math"
	"strings"

	glua "github.com/yuin/gopher-lua"
)

// format implements string.format. After each directive it charges the new bytes to the [budget], the script's memory
// limit. A result that is too long thus stops the script before all of it is built.
func (m *machine) format(l *glua.LState) int {
	// next is the number of the last argument that was used, and counted is how much of out has been charged.
	layout := checkString(l, 1)
	next := 1
	var out []byte
	counted := 0
	for i := 0; i < len(layout); i++ {
		if layout[i] != '%' {
			out = append(out, layout[i])
			continue
		}
		i++
		if i < len(layout) && layout[i] == '%' {
			out = append(out, '%')
			continue
		}

		// Find the verb, which follows the flags, the width and the precision, and its argument.
		end := i
		for end < len(layout) && strings.IndexByte("-+ #0123456789.", layout[end]) >= 0 {
			end++
		}
		if end == len(layout) {
			l.RaiseError("invalid option '%%%s' to 'format'", layout[i:])
		}
		next++
		if next > l.GetTop() {
			l.ArgError(next, "no value")
		}

		// Check that the longest possible result of %q fits before building it: charge that much, which stops the run
		// if it does not fit, and refund it at once. The actual size is charged below.
		if layout[end] == 'q' { // a byte may become four
			longest := 4 * min(len(checkString(l, next)), m.budget.maxBytes)
			m.budget.chargeBytes(l, longest)
			m.budget.bytes += longest
		}
		out = appendFormat(l, out, layout[i:end], layout[end], next)
		m.budget.chargeBytes(l, len(out)-counted)
		i = end
		counted = len(out)
	}

	m.budget.chargeBytes(l, len(out)-counted)
	return m.pushString(l, string(out))
}

// appendFormat appends argument n, formatted by verb. flags is the text between the % and the verb.
func appendFormat(l *glua.LState, out []byte, flags string, verb byte, n int) []byte {
	// For "%-8.3f", flags is "-8.3", width is "8" and digits is "3". precise is set if there is a precision.
	width, digits, precise := strings.Cut(strings.TrimLeft(flags, "-+ #0"), ".")
	// As in Lua, the width and the precision have at most two digits.
	if len(width) > 2 || len(digits) > 2 || strings.ContainsAny(width+digits, "-+ #.") {
		l.RaiseError("invalid format (width or precision too long)")
	}

	switch verb {
	case 'c':
		return pad(out, []byte{byte(checkInt(l, n))}, width, flags)
	case 'd', 'i':
		i := truncated(checkNumber(l, n))
		// With a precision of 0, C prints no digits for the number 0, but it does print a requested sign: "%+.0d" gives
		// "+".
		if sign := strings.IndexAny(flags, "+ "); i == 0 && sign >= 0 && precise && strings.Trim(digits, "0") == "" {
			return pad(out, []byte{flags[sign]}, width, flags) // Go would omit the sign too
		}
		return fmt.Appendf(out, "%"+flags+"d", i)
	case 'u', 'o', 'x', 'X':
		return appendUnsigned(out, flags, verb, checkNumber(l, n))
	case 'e', 'E', 'f', 'g', 'G':
		f := checkNumber(l, n)
		// Go spells these +Inf and NaN.
		if math.IsInf(f, 0) || math.IsNaN(f) {
			return pad(out, appendNumber(nil, f, 14), width, flags)
		}
		// C's default precision is 6, whereas Go's %g prints as many digits as the number needs.
		if !precise {
			flags += ".6"
		}
		return fmt.Appendf(out, "%"+flags+string(verb), f)
	case 'q':
		return quote(out, checkString(l, n))
	case 's':
		s := []byte(checkString(l, n))
		if precise {
			precision := 0
			// Without digits, the precision stays 0.
			_, _ = fmt.Sscan(digits, &precision)
			s = s[:min(precision, len(s))]
		}
		return pad(out, s, width, flags)
	}
	l.RaiseError("invalid option '%%%s%c' to 'format'", flags, verb)
	return out
}

// appendUnsigned formats f by one of C's verbs for unsigned integers, which never print a sign.
func appendUnsigned(out []byte, flags string, verb byte, f float64) []byte {
	u := uint64(truncated(f))
	// These numbers fit only an unsigned integer.
	if f >= 1<<63 && f < 1<<64 {
		u = uint64(f)
	}
	flags = strings.NewReplacer("+", "", " ", "").Replace(flags)
	// C prints no prefix such as 0x for zero.
	if u == 0 {
		flags = strings.ReplaceAll(flags, "#", "")
	}
	if verb == 'u' {
		verb = 'd'
	}
	return fmt.Appendf(out, "%"+flags+string(verb), u)
}

// pad appends s, padded with spaces on the left, or on the right if flags contains "-".
func pad(out, s []byte, width, flags string) []byte {
	size := 0
	// Without a width, size stays 0.
	_, _ = fmt.Sscan(width, &size)
	spaces := strings.Repeat(" ", max(0, size-len(s)))
	if strings.Contains(flags, "-") {
		return append(append(out, s...), spaces...)
	}
	return append(append(out, spaces...), s...)
}

// quote appends s as a Lua string literal.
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
