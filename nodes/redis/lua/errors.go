package lua

import (
	"errors"
	"regexp"
	"strings"

	glua "github.com/yuin/gopher-lua"
)

// commandError returns the table that a failed command raises. pcall converts it to a string.
func (m *machine) commandError(l *glua.LState, text string) *glua.LTable {
	t := m.singleField("err", glua.LString(text))
	m.budget.chargeTable(l, t, tableCost)
	return t
}

// raise raises an error with a Redis error message. The script may catch it.
func (m *machine) raise(l *glua.LState, text string) {
	l.Error(m.commandError(l, text), 0)
}

// linePattern finds the script's line number in a stack trace.
var linePattern = regexp.MustCompile(chunkName + `:(\d+)`)

// errorMessage returns the error reply for an error that ended a script.
func errorMessage(err error, sha string) string {
	// A script can raise any value. A table is taken for a complete Redis error, whose text is in its field err. Any
	// other value gets the code ERR.
	text := err.Error()
	trace := ""
	if raised, ok := errors.AsType[*glua.ApiError](err); ok {
		trace = raised.StackTrace
		text = "ERR " + rewordError(glua.LVAsString(raised.Object))
		if t, ok := raised.Object.(*glua.LTable); ok {
			text = glua.LVAsString(t.RawGetString("err"))
		} else if raised.Object == glua.LNil {
			text = "ERR nil"
		}
	}

	// at[0] is a position such as "user_script:3", and at[1] is its line number.
	at := linePattern.FindStringSubmatch(trace)
	if at == nil {
		return text + " script: " + sha
	}
	text = strings.Replace(text, "lua callstack overflow", at[0]+": stack overflow", 1)
	return text + " script: " + sha + ", on @" + chunkName + ":" + at[1] + "."
}

// These match the messages of gopher-lua that rewordError translates. An example of each, in order:
//
//   - "cannot perform add operation between nil and number", which captures the two types
//   - "attempt to index a non-table object(nil) with key 'x'", which captures the type and the key
//   - "bad argument #1 to string.rep (", which captures the number and the function's name without its library
var (
	operationPattern = regexp.MustCompile(`cannot perform \S+ operation between (\S+) and (\S+)`)
	indexPattern     = regexp.MustCompile(`attempt to index a non-table object\((\S+)\) with key '(.*)'`)
	argumentPattern  = regexp.MustCompile(`bad argument #(\d+) to (?:\S*\.)?([^ ']+) \(`)
)

// rewordError translates gopher-lua's error messages to those of Lua 5.1.
func rewordError(text string) string {
	const maxReworded = 4 << 10 // the script's time limit cannot interrupt a regular expression
	if len(text) > maxReworded {
		return text
	}

	if at := operationPattern.FindStringSubmatch(text); at != nil {
		invalid := at[1]
		if invalid == "number" {
			invalid = at[2]
		}
		text = strings.Replace(text, at[0], "attempt to perform arithmetic on a "+invalid+" value", 1)
	}

	text = strings.Replace(text, "__unm undefined", "attempt to perform arithmetic on a non-numeric value", 1)
	text = indexPattern.ReplaceAllString(text, "attempt to index a $1 value (by '$2')")
	text = strings.Replace(text, "attempt to call a non-function object",
		"attempt to call a value that is not a function", 1)
	return argumentPattern.ReplaceAllString(text, "bad argument #$1 to '$2' (")
}
