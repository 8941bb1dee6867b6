package lua

import (
	"strconv"
	"strings"
	"unicode/utf16"
	"unicode/utf8"

	glua "github.com/yuin/gopher-lua"
)

// decodeJSON implements cjson.decode.
func (m *machine) decodeJSON(l *glua.LState) int {
	if l.GetTop() != 1 {
		l.ArgError(1, "expected 1 argument")
	}
	d := jsonDecoder{m: m, l: l, text: checkString(l, 1)}
	d.next()
	v := d.value(0)
	d.next()
	d.expect(jsonEnd, "the end")
	l.Push(v)
	return 1
}

// Token kinds, named as in cjson's error messages. For an invalid token, the kind is the description of the error.
const (
	jsonEnd       = "T_END"
	jsonString    = "T_STRING"
	jsonNumber    = "T_NUMBER"
	jsonBool      = "T_BOOLEAN"
	jsonNull      = "T_NULL"
	jsonArray     = "T_ARR_BEGIN"
	jsonArrayEnd  = "T_ARR_END"
	jsonObject    = "T_OBJ_BEGIN"
	jsonObjectEnd = "T_OBJ_END"
	jsonComma     = "T_COMMA"
	jsonColon     = "T_COLON"
	jsonBad       = "invalid token"
)

// jsonDecoder is a recursive-descent parser that builds Lua values, and charges the run's [budget] for them. scalar is
// the value of the current token, if that is a string, a number, a boolean or null.
type jsonDecoder struct {
	m    *machine
	l    *glua.LState
	text string
	pos  int

	kind   string // kind of the current token
	start  int    // offset of the current token
	scalar glua.LValue
}

func (d *jsonDecoder) expect(kind, what string) {
	if d.kind != kind {
		d.fail(what)
	}
}

func (d *jsonDecoder) fail(what string) {
	d.l.RaiseError("Expected %s but found %s at character %d", what, d.kind, d.start+1)
}

// value parses the value that begins with the current token.
func (d *jsonDecoder) value(depth int) glua.LValue {
	switch d.kind {
	case jsonString, jsonNumber, jsonBool, jsonNull:
		return d.scalar
	case jsonArray, jsonObject:
		depth++
		if depth > maxJSONDepth {
			d.l.RaiseError("Found too many nested data structures (%d) at character %d", depth, d.pos)
		}
		t := d.l.CreateTable(0, 1)
		d.m.budget.chargeTable(d.l, t, tableCost)
		if d.kind == jsonArray {
			return d.array(t, depth)
		}
		return d.object(t, depth)
	}
	d.fail("value")
	return nil
}

func (d *jsonDecoder) array(t *glua.LTable, depth int) glua.LValue {
	d.next()
	if d.kind == jsonArrayEnd {
		return t
	}
	for i := 1; ; i++ {
		// Charge an estimate of the bytes that one element takes. The method object does the same for each field.
		d.m.budget.chargeTable(d.l, t, 32)
		t.RawSetInt(i, d.value(depth))
		d.next()
		if d.kind == jsonArrayEnd {
			return t
		}
		d.expect(jsonComma, "comma or array end")
		d.next()
	}
}

func (d *jsonDecoder) object(t *glua.LTable, depth int) glua.LValue {
	d.next()
	if d.kind == jsonObjectEnd {
		return t
	}
	for {
		d.expect(jsonString, "object key string")
		key := d.scalar.(glua.LString)
		d.next()
		d.expect(jsonColon, "colon")
		d.next()
		d.m.budget.chargeTable(d.l, t, 150+len(key))
		t.RawSetString(string(key), d.value(depth))
		d.next()
		if d.kind == jsonObjectEnd {
			return t
		}
		d.expect(jsonComma, "comma or object end")
		d.next()
	}
}

// next reads the next token.
func (d *jsonDecoder) next() {
	d.m.budget.chargeSteps(d.l, 1)
	for d.pos < len(d.text) && strings.IndexByte(" \t\r\n", d.text[d.pos]) >= 0 {
		d.pos++
	}

	d.start = d.pos
	d.scalar = glua.LNil
	if d.pos == len(d.text) {
		d.kind = jsonEnd
		return
	}

	const marks = "[]{},:"
	c := d.text[d.pos]
	if i := strings.IndexByte(marks, c); i >= 0 {
		d.kind = [...]string{jsonArray, jsonArrayEnd, jsonObject, jsonObjectEnd, jsonComma, jsonColon}[i]
		d.pos++
		return
	}
	if c == '"' {
		d.readString()
		return
	}

	switch rest := d.text[d.pos:]; {
	case strings.HasPrefix(rest, "true"):
		d.kind = jsonBool
		d.scalar = glua.LTrue
		d.pos += 4
	case strings.HasPrefix(rest, "false"):
		d.kind = jsonBool
		d.scalar = glua.LFalse
		d.pos += 5
	case strings.HasPrefix(rest, "null"):
		d.kind = jsonNull
		d.scalar = d.m.null
		d.pos += 4
	default:
		d.readNumber()
	}
}

// readNumber reads the longest prefix that C's strtod would accept. A leading + is invalid.
func (d *jsonDecoder) readNumber() {
	// Take all characters that can be part of a decimal or hexadecimal number, or of "inf", "infinity" and "nan".
	end := d.pos
	for end < len(d.text) && strings.IndexByte("+-.0123456789abcdefABCDEFxXinftyINFTY", d.text[end]) >= 0 {
		end++
	}

	// Shorten the candidate until it parses. That takes quadratic time, so the loop checks the timer.
	for ; end > d.pos; end-- {
		d.m.budget.check(d.l)
		if n, ok := parseNumber(d.text[d.pos:end]); ok && d.text[d.pos] != '+' {
			d.kind = jsonNumber
			d.scalar = glua.LNumber(n)
			d.pos = end
			return
		}
	}
	d.kind = jsonBad
}

// readString reads the string token that begins at d.pos. For an invalid one, it sets d.kind to the error.
func (d *jsonDecoder) readString() {
	// A string without escapes shares the memory of the input, so it is not charged.
	rest := d.text[d.pos+1:]
	if end := strings.IndexAny(rest, `"\`); end >= 0 && rest[end] == '"' {
		d.kind = jsonString
		d.scalar = glua.LString(rest[:end])
		d.pos += end + 2
		return
	}

	var out []byte
	for d.pos++; ; {
		if d.pos >= len(d.text) {
			d.kind = "unexpected end of string"
			d.start = d.pos
			return
		}
		c := d.text[d.pos]
		if c == '"' {
			d.pos++
			d.m.budget.chargeBytes(d.l, len(out))
			d.kind = jsonString
			d.scalar = glua.LString(out)
			return
		}
		if c != '\\' {
			out = append(out, c)
			d.pos++
			continue
		}

		// An error is reported at the backslash.
		d.start = d.pos
		const codes, plain = `"\/bfnrt`, "\"\\/\b\f\n\r\t" // parallel: each code and the character that it denotes
		code := -1
		if d.pos+1 < len(d.text) {
			code = strings.IndexByte(codes, d.text[d.pos+1])
		}
		switch {
		case code >= 0:
			out = append(out, plain[code])
			d.pos += 2
		case strings.HasPrefix(d.text[d.pos:], `\u`):
			r, size := d.unicode()
			if size == 0 {
				d.kind = "invalid unicode escape code"
				return
			}
			out = utf8.AppendRune(out, r)
			d.pos += size
		default:
			d.kind = "invalid escape code"
			return
		}
	}
}

// unicode decodes one \uXXXX escape, or a surrogate pair. The size is 0 if the escape is invalid.
func (d *jsonDecoder) unicode() (r rune, size int) {
	// unit returns the value of the six-byte escape at the given offset, or -1 if there is no valid one.
	unit := func(at int) rune {
		if at+6 > len(d.text) || d.text[at:at+2] != `\u` {
			return -1
		}
		n, err := strconv.ParseUint(d.text[at+2:at+6], 16, 16)
		if err != nil {
			return -1
		}
		return rune(n)
	}

	r = unit(d.pos)
	if !utf16.IsSurrogate(r) {
		if r < 0 {
			return 0, 0
		}
		return r, 6
	}
	r = utf16.DecodeRune(r, unit(d.pos+6))
	if r == utf8.RuneError {
		return 0, 0
	}
	return r, 12
}
