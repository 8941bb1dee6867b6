package lua

import (
	"strconv"
	"strings"
	"unicode/utf16"
	"unicode/utf8"

	glua "github.com/yuin/gopher-lua"
)

func (m *machine) decodeJSON(l *glua.LState) int {
	if l.GetTop() != 1 {
		l.ArgError(1, "expected 1 argument")
	}
	d := jsonDecoder{m: m, l: l, text: text(l, 1)}
	d.next()
	v := d.any(0)
	d.next()
	d.want(jsonEnd, "the end")
	l.Push(v)
	return 1
}

// Kinds of what stands in a text, as cjson calls them in its errors. What is wrong is a kind of its own.
const (
	jsonEnd       = "T_END"
	jsonText      = "T_STRING"
	jsonNumber    = "T_NUMBER"
	jsonBool      = "T_BOOLEAN"
	jsonNull      = "T_NULL"
	jsonList      = "T_ARR_BEGIN"
	jsonListEnd   = "T_ARR_END"
	jsonObject    = "T_OBJ_BEGIN"
	jsonObjectEnd = "T_OBJ_END"
	jsonComma     = "T_COMMA"
	jsonColon     = "T_COLON"
	jsonBad       = "invalid token"
)

type jsonDecoder struct {
	m    *machine
	l    *glua.LState
	text string
	at   int

	kind   string // of the last that was read
	from   int    // where that stands
	scalar glua.LValue
}

func (d *jsonDecoder) want(kind, what string) {
	if d.kind != kind {
		d.fail(what)
	}
}

func (d *jsonDecoder) fail(what string) {
	d.l.RaiseError("Expected %s but found %s at character %d", what, d.kind, d.from+1)
}

// any is the value that begins with what was read last.
func (d *jsonDecoder) any(depth int) glua.LValue {
	switch d.kind {
	case jsonText, jsonNumber, jsonBool, jsonNull:
		return d.scalar
	case jsonList, jsonObject:
		if depth++; depth > maxJSON {
			d.l.RaiseError("Found too many nested data structures (%d) at character %d", depth, d.at)
		}
		t := d.l.CreateTable(0, 1)
		d.m.budget.takeForTable(d.l, t, tableCost)
		if d.kind == jsonList {
			return d.list(t, depth)
		}
		return d.object(t, depth)
	}
	d.fail("value")
	return nil
}

func (d *jsonDecoder) list(t *glua.LTable, depth int) glua.LValue {
	if d.next(); d.kind == jsonListEnd {
		return t
	}
	for i := 1; ; i++ {
		d.m.budget.takeForTable(d.l, t, 32)
		t.RawSetInt(i, d.any(depth))
		if d.next(); d.kind == jsonListEnd {
			return t
		}
		d.want(jsonComma, "comma or array end")
		d.next()
	}
}

func (d *jsonDecoder) object(t *glua.LTable, depth int) glua.LValue {
	if d.next(); d.kind == jsonObjectEnd {
		return t
	}
	for {
		d.want(jsonText, "object key string")
		key := d.scalar.(glua.LString)
		d.next()
		d.want(jsonColon, "colon")
		d.next()
		d.m.budget.takeForTable(d.l, t, 150+len(key))
		t.RawSetString(string(key), d.any(depth))
		if d.next(); d.kind == jsonObjectEnd {
			return t
		}
		d.want(jsonComma, "comma or object end")
		d.next()
	}
}

// next reads what comes next.
func (d *jsonDecoder) next() {
	d.m.budget.work(d.l, 1)
	for d.at < len(d.text) && strings.IndexByte(" \t\r\n", d.text[d.at]) >= 0 {
		d.at++
	}
	d.from, d.scalar = d.at, glua.LNil
	if d.at == len(d.text) {
		d.kind = jsonEnd
		return
	}
	const marks = "[]{},:"
	c := d.text[d.at]
	if i := strings.IndexByte(marks, c); i >= 0 {
		d.kind = [...]string{jsonList, jsonListEnd, jsonObject, jsonObjectEnd, jsonComma, jsonColon}[i]
		d.at++
		return
	}
	if c == '"' {
		d.readText()
		return
	}
	switch rest := d.text[d.at:]; {
	case strings.HasPrefix(rest, "true"):
		d.kind, d.scalar, d.at = jsonBool, glua.LTrue, d.at+4
	case strings.HasPrefix(rest, "false"):
		d.kind, d.scalar, d.at = jsonBool, glua.LFalse, d.at+5
	case strings.HasPrefix(rest, "null"):
		d.kind, d.scalar, d.at = jsonNull, d.m.null, d.at+4
	default:
		d.readNumber()
	}
}

// readNumber reads what C takes for a number.
func (d *jsonDecoder) readNumber() {
	end := d.at
	for end < len(d.text) && strings.IndexByte("+-.0123456789abcdefABCDEFxXinftyINFTY", d.text[end]) >= 0 {
		end++
	}
	for ; end > d.at; end-- {
		d.m.budget.check(d.l)
		if n, ok := parseNumber(d.text[d.at:end]); ok && d.text[d.at] != '+' {
			d.kind, d.scalar, d.at = jsonNumber, glua.LNumber(n), end
			return
		}
	}
	d.kind = jsonBad
}

func (d *jsonDecoder) readText() {
	rest := d.text[d.at+1:]
	if end := strings.IndexAny(rest, `"\`); end >= 0 && rest[end] == '"' {
		d.kind, d.scalar, d.at = jsonText, glua.LString(rest[:end]), d.at+end+2
		return
	}
	var out []byte
	for d.at++; ; {
		if d.at >= len(d.text) {
			d.kind, d.from = "unexpected end of string", d.at
			return
		}
		c := d.text[d.at]
		if c == '"' {
			d.at++
			d.m.budget.take(d.l, len(out))
			d.kind, d.scalar = jsonText, glua.LString(out)
			return
		}
		if c != '\\' {
			out = append(out, c)
			d.at++
			continue
		}
		d.from = d.at
		plain := ""
		if d.at+1 < len(d.text) {
			plain, _ = unescaped(d.text[d.at+1])
		}
		switch {
		case plain != "":
			out = append(out, plain...)
			d.at += 2
		case strings.HasPrefix(d.text[d.at:], `\u`):
			r, size := d.unicode()
			if size == 0 {
				d.kind = "invalid unicode escape code"
				return
			}
			out = utf8.AppendRune(out, r)
			d.at += size
		default:
			d.kind = "invalid escape code"
			return
		}
	}
}

// unescaped is what a backslash and c stand for.
func unescaped(c byte) (string, bool) {
	const codes, plain = `"\/bfnrt`, "\"\\/\b\f\n\r\t"
	if i := strings.IndexByte(codes, c); i >= 0 {
		return plain[i : i+1], true
	}
	return "", false
}

// unicode reads one or two \uXXXX. The size is 0 where they stand for no character.
func (d *jsonDecoder) unicode() (r rune, size int) {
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
	r = unit(d.at)
	if !utf16.IsSurrogate(r) {
		if r < 0 {
			return 0, 0
		}
		return r, 6
	}
	if r = utf16.DecodeRune(r, unit(d.at+6)); r == utf8.RuneError {
		return 0, 0
	}
	return r, 12
}
