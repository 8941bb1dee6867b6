package lua

import (
	"fmt"
	"math"
	"strconv"

	glua "github.com/yuin/gopher-lua"
)

// maxJSONDepth limits the nesting of arrays and objects.
const maxJSONDepth = 1000

// openJSON returns the library cjson. Its limits and error messages are those of lua-cjson, which Redis embeds.
func (m *machine) openJSON() (string, map[string]glua.LValue) {
	all := m.library(map[string]glua.LGFunction{"encode": m.encodeJSON, "decode": m.decodeJSON})
	all["null"] = m.null
	all["_NAME"] = glua.LString("cjson")
	all["_VERSION"] = glua.LString("2.1.0")
	return "cjson", all
}

func (m *machine) encodeJSON(l *glua.LState) int {
	if l.GetTop() != 1 {
		l.ArgError(1, "expected 1 argument")
	}
	e := jsonEncoder{m: m, l: l}
	e.value(l.Get(1), 0)
	e.charge()
	return m.pushString(l, string(e.out))
}

// jsonEncoder implements cjson.encode. It charges the run's [budget] while its output grows.
type jsonEncoder struct {
	m       *machine
	l       *glua.LState
	out     []byte
	charged int // bytes of out already charged to the budget
}

func (e *jsonEncoder) charge() {
	e.m.budget.chargeBytes(e.l, len(e.out)-e.charged)
	e.charged = len(e.out)
}

// chargeIfDue charges once for every 64 KiB of output, so that it is cheap enough to call for each byte.
func (e *jsonEncoder) chargeIfDue() {
	if len(e.out)-e.charged > 1<<16 {
		e.charge()
	}
}

func (e *jsonEncoder) value(v glua.LValue, depth int) {
	e.m.budget.chargeSteps(e.l, 1)
	e.chargeIfDue()

	switch v := v.(type) {
	case glua.LString:
		e.string(string(v))
	case glua.LNumber:
		e.number(float64(v))
	case glua.LBool:
		e.out = strconv.AppendBool(e.out, bool(v))
	case *glua.LTable:
		depth++
		if depth > maxJSONDepth {
			e.l.RaiseError("Cannot serialise, excessive nesting (%d)", depth)
		}
		// An empty table is encoded as an object.
		if n := e.arrayLength(v); n > 0 {
			e.array(v, n, depth)
		} else {
			e.object(v, depth)
		}
	default:
		if v != glua.LNil && v != glua.LValue(e.m.null) {
			e.l.RaiseError("Cannot serialise %s: type not supported", v.Type())
		}
		e.out = append(e.out, "null"...)
	}
}

func (e *jsonEncoder) number(f float64) {
	if math.IsInf(f, 0) || math.IsNaN(f) {
		e.l.RaiseError("Cannot serialise number: must not be NaN or Inf")
	}
	e.out = appendNumber(e.out, f, 14)
}

// arrayLength returns the length of t as a JSON array, or 0 if t must be encoded as an object.
func (e *jsonEncoder) arrayLength(t *glua.LTable) int {
	// Like cjson, refuse an array of which more than half would be null, unless it has at most 10 elements.
	const dense, alwaysTaken = 2, 10
	maxIndex := 0
	n := 0
	for key := range eachField(t) {
		i, ok := key.(glua.LNumber)
		if !ok || i < 1 || i != glua.LNumber(math.Floor(float64(i))) {
			return 0
		}
		maxIndex = max(maxIndex, int(min(i, math.MaxInt32)))
		n++
	}

	if maxIndex > dense*n && maxIndex > alwaysTaken {
		e.l.RaiseError("Cannot serialise table: excessively sparse array")
	}
	return maxIndex
}

func (e *jsonEncoder) array(t *glua.LTable, n, depth int) {
	e.out = append(e.out, '[')
	for i := range n {
		if i > 0 {
			e.out = append(e.out, ',')
		}
		e.value(item(t, i+1), depth)
	}
	e.out = append(e.out, ']')
}

func (e *jsonEncoder) object(t *glua.LTable, depth int) {
	e.out = append(e.out, '{')
	first := true
	for key, v := range eachField(t) {
		if !first {
			e.out = append(e.out, ',')
		}
		first = false
		switch k := key.(type) {
		case glua.LString:
			e.string(string(k))
		case glua.LNumber:
			e.out = append(e.out, '"')
			e.number(float64(k))
			e.out = append(e.out, '"')
		default:
			e.l.RaiseError("Cannot serialise %s: table key must be a number or string", key.Type())
		}
		e.out = append(e.out, ':')
		e.value(v, depth)
	}
	e.out = append(e.out, '}')
}

func (e *jsonEncoder) string(s string) {
	// short has the escape letter of each control character from \b to \r. JSON has none for \v, so ? is a placeholder.
	const short = "btn?fr"
	e.out = append(e.out, '"')
	for i := range len(s) {
		e.chargeIfDue()
		switch c := s[i]; {
		case c == '"' || c == '\\' || c == '/':
			e.out = append(e.out, '\\', c)
		case '\b' <= c && c <= '\r' && c != '\v':
			e.out = append(e.out, '\\', short[c-'\b'])
		case c < ' ' || c == 127:
			e.out = fmt.Appendf(e.out, "\\u%04x", c)
		default:
			e.out = append(e.out, c)
		}
	}
	e.out = append(e.out, '"')
}
