package lua

import (
	"strings"

	glua "github.com/yuin/gopher-lua"
)

// maxProtectedDepth limits the nesting of protected calls.
const maxProtectedDepth = 150

// protect calls f, and returns its results, or the error that it raised and false. It uses a separate Lua thread to
// work around a fault of gopher-lua. After an error, gopher-lua detaches all captured variables (upvalues) of the whole
// thread, so functions outside the protected call would no longer share their variables.
func (m *machine) protect(l *glua.LState, f glua.LValue, args ...glua.LValue) (results []glua.LValue, ok bool) {
	if m.protected == maxProtectedDepth {
		l.RaiseError("stack overflow")
	}
	m.protected++
	defer func() { m.protected-- }()

	thread := m.idleThread(l)
	thread.Push(f)
	err := thread.PCall(push(thread, args), glua.MultRet, nil)
	// A script must not be able to catch the error of an exceeded limit, so raise it again in the caller.
	m.budget.check(l)

	results = arguments(thread, 1)
	thread.SetTop(0)
	m.threads = append(m.threads, thread)
	if err != nil {
		return []glua.LValue{m.errorValue(l, err)}, false
	}
	return results, true
}

// idleThread returns an idle thread, creating one if necessary.
func (m *machine) idleThread(l *glua.LState) *glua.LState {
	if last := len(m.threads) - 1; last >= 0 {
		thread := m.threads[last]
		m.threads = m.threads[:last]
		return thread
	}
	return m.newThread(l)
}

// newThread returns a Lua thread that shares the run's [budget].
func (m *machine) newThread(l *glua.LState) *glua.LState {
	m.budget.chargeBytes(l, threadCost)
	l.RemoveContext() // otherwise the thread gets a derived context, which needs a goroutine
	defer l.SetContext(&m.budget)
	thread, _ := l.NewThread()
	thread.SetContext(&m.budget)
	return thread
}

// errorValue returns the value of a caught error. A message is a new string, so its memory is counted.
func (m *machine) errorValue(l *glua.LState, err error) glua.LValue {
	api, ok := err.(*glua.ApiError)
	if !ok {
		return glua.LString(err.Error())
	}
	if msg, ok := api.Object.(glua.LString); ok {
		// The budget refunds a string's bytes when the string is garbage collected, which it notices through a weak
		// pointer. That works only for memory on the heap, and the message may be a constant. So copy it.
		message := strings.Clone(rewordError(string(msg)))
		m.budget.chargeBytes(l, len(message))
		m.budget.trackString(message)
		return glua.LString(message)
	}
	return api.Object
}

// pcall implements pcall. Like Redis, it returns the error of a command as a string.
func (m *machine) pcall(l *glua.LState) int {
	results, ok := m.protect(l, l.CheckAny(1), arguments(l, 2)...)
	if ok {
		return pushAll(l, true, results)
	}

	if t, isTable := results[0].(*glua.LTable); isTable {
		if msg, isString := t.RawGetString("err").(glua.LString); isString {
			results[0] = msg
		}
	}
	return pushAll(l, false, results)
}

// xpcall implements xpcall, which passes the error to a handler.
func (m *machine) xpcall(l *glua.LState) int {
	f := l.CheckAny(1)
	handler := l.CheckAny(2)
	results, ok := m.protect(l, f)
	if !ok {
		results[0] = callValue(l, handler, results[0])
	}
	return pushAll(l, ok, results)
}

// pushAll pushes ok, followed by the results or the error, and returns their number.
func pushAll(l *glua.LState, ok bool, results []glua.LValue) int {
	l.Push(glua.LBool(ok))
	return 1 + push(l, results)
}
