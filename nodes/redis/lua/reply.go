package lua

import (
	"bytes"
	"fmt"
	"math"
	"strconv"
	"strings"

	glua "github.com/yuin/gopher-lua"

	"dht/nodes/tcp/resp"
)

// parseReply converts the first reply in b to a Lua value, and returns the rest of b. It assumes that b is well-formed,
// because this node wrote it. The first byte of a reply is its type in RESP, the Redis protocol.
func (m *machine) parseReply(b []byte) (v glua.LValue, rest []byte) {
	kind := b[0]
	head, rest, _ := bytes.Cut(b[1:], []byte("\r\n"))
	switch kind {
	case '+':
		return m.singleField("ok", glua.LString(head)), rest
	case '-':
		return m.singleField("err", glua.LString(head)), rest
	case ':':
		n, _ := strconv.ParseInt(string(head), 10, 64)
		return glua.LNumber(n), rest
	case ',':
		f, _ := strconv.ParseFloat(string(head), 64)
		return m.singleField("double", glua.LNumber(f)), rest
	case '#':
		return glua.LBool(string(head) == "t"), rest
	case '_':
		return glua.LNil, rest
	}

	// The other types begin with a length: a string ($), a verbatim string (=), a map (%), a set (~) or an array. A
	// negative length is the null of RESP2.
	n, _ := strconv.Atoi(string(head))
	switch {
	case n < 0:
		return glua.LFalse, rest
	case kind == '$':
		return glua.LString(rest[:n]), rest[n+2:]
	case kind == '=':
		// A verbatim string begins with three letters and a colon, as in "txt:".
		text := m.singleField("format", glua.LString(rest[:3]))
		text.RawSetString("string", glua.LString(rest[4:n]))
		return m.singleField("verbatim_string", text), rest[n+2:]
	case kind == '%' || kind == '~':
		return m.parseMembers(kind, n, rest)
	}

	list := m.lua.CreateTable(n, 0)
	for i := range n {
		v, rest = m.parseReply(rest)
		list.RawSetInt(i+1, v)
	}
	// Nulls of RESP3 at the end would leave trailing nils in the table's slice. The functions of table.go rely on there
	// being none, to find the table's length.
	trim(list, n)
	return list, rest
}

func (m *machine) singleField(name string, v glua.LValue) *glua.LTable {
	t := m.lua.CreateTable(0, 1)
	t.RawSetString(name, v)
	return t
}

// parseMembers converts a RESP3 map or set.
func (m *machine) parseMembers(kind byte, n int, rest []byte) (glua.LValue, []byte) {
	all := m.lua.CreateTable(0, n)
	name := "set"
	if kind == '%' {
		name = "map"
	}
	for range n {
		var key, value glua.LValue
		key, rest = m.parseReply(rest)
		value = glua.LTrue
		if kind == '%' {
			value, rest = m.parseReply(rest)
		}
		all.RawSet(key, value)
	}
	return m.singleField(name, all), rest
}

// Limits for the result of a script.
const (
	maxReplyBytes = 16 << 20
	maxReplyDepth = 128 // nested tables
)

// reply writes the result of a script. A result that is too large stops the run like any other exceeded limit, so the
// error is recorded in m.budget.
func (m *machine) reply(out *resp.Writer, v glua.LValue) error {
	if err := m.write(out, v, len(out.Buf)+maxReplyBytes, 0); err != nil {
		m.budget.err = err
	}
	return m.budget.err
}

// write converts v to a reply. limit is the length that out.Buf may reach. The depth is limited too, because a table
// may contain itself.
func (m *machine) write(out *resp.Writer, v glua.LValue, limit, depth int) error {
	if m.budget.exhausted() {
		return m.budget.err
	}
	if len(out.Buf) > limit || depth > maxReplyDepth {
		return fmt.Errorf("%w: its reply is longer than %d bytes, or deeper than %d tables", ErrStopped, maxReplyBytes,
			maxReplyDepth)
	}

	switch v := v.(type) {
	case glua.LString:
		out.Text(string(v))
	case glua.LNumber:
		out.Int(truncated(float64(v)))
	case glua.LBool:
		// m.proto is the version that the script has chosen with redis.setresp, and out.Proto is the client's. Unless
		// both are 3, a boolean becomes an integer or a null.
		switch {
		case m.proto == 3 && out.Proto == 3:
			out.Buf = append(out.Buf, map[glua.LBool]string{true: "#t\r\n", false: "#f\r\n"}[v]...)
		case bool(v):
			out.Int(1)
		case m.proto == 3:
			out.Int(0)
		default:
			out.Null()
		}
	case *glua.LTable:
		return m.writeTable(out, v, limit, depth)
	default:
		out.Null()
	}
	return nil
}

// truncated converts f to an integer as x86-64 does: NaN and values out of range become math.MinInt64.
func truncated(f float64) int64 {
	if math.IsNaN(f) || f >= math.MaxInt64 || f <= math.MinInt64 {
		return math.MinInt64
	}
	return int64(f)
}

// oneLine removes line breaks, which would end a status reply or a big number early.
var oneLine = strings.NewReplacer("\r", " ", "\n", " ")

// writeTable writes t as the reply type that a special field selects, or else as an array up to the first nil.
func (m *machine) writeTable(out *resp.Writer, t *glua.LTable, limit, depth int) error {
	if text, ok := t.RawGetString("err").(glua.LString); ok {
		out.Error(string(text))
		return nil
	}
	if text, ok := t.RawGetString("ok").(glua.LString); ok {
		out.Simple(oneLine.Replace(string(text)))
		return nil
	}
	if f, ok := t.RawGetString("double").(glua.LNumber); ok {
		out.Double(float64(f))
		return nil
	}
	if digits, ok := t.RawGetString("big_number").(glua.LString); ok {
		if text := oneLine.Replace(string(digits)); out.Proto == 3 {
			out.Buf = append(out.Buf, "("+text+"\r\n"...)
		} else {
			out.Text(text)
		}
		return nil
	}

	if all, ok := t.RawGetString("map").(*glua.LTable); ok {
		return m.writeMembers(out, all, true, limit, depth)
	}
	if all, ok := t.RawGetString("set").(*glua.LTable); ok {
		return m.writeMembers(out, all, false, limit, depth)
	}

	n := 0
	for t.RawGetInt(n+1) != glua.LNil {
		n++
	}
	out.Array(n)
	for i := range n {
		if err := m.write(out, t.RawGetInt(i+1), limit, depth+1); err != nil {
			return err
		}
	}
	return nil
}

// writeMembers writes t as a map if pairs is set, and otherwise its keys as a set.
func (m *machine) writeMembers(out *resp.Writer, t *glua.LTable, pairs bool, limit, depth int) (err error) {
	n := 0
	for range eachField(t) {
		n++
	}
	if pairs {
		out.Map(n)
	} else {
		out.Set(n)
	}

	for key, value := range eachField(t) {
		if err == nil {
			err = m.write(out, key, limit, depth+1)
		}
		if err == nil && pairs {
			err = m.write(out, value, limit, depth+1)
		}
	}
	return err
}
