package lua

import (
	"strings"

	glua "github.com/yuin/gopher-lua"
)

// maxProtectedDepth is how many protected calls may stand within each other.
const maxProtectedDepth = 150

// protect calls f, and returns what it returns or raises. It runs on a thread of its own: where an error ends a call,
// gopher-lua takes the variables that functions share from each other on the whole thread.
func (m *machine) protect(l *glua.LState, f glua.LValue, args ...glua.LValue) (results []glua.LValue, ok bool) {
	if m.protected++; m.protected > maxProtectedDepth {
		m.protected--
		l.RaiseError("stack overflow")
	}
	defer func() { m.protected-- }()
	thread := m.idleThread(l)
	thread.Push(f)
	err := thread.PCall(push(thread, args), glua.MultRet, nil)
	m.budget.check(l)
	if err != nil {
		thread.SetTop(0)
		m.threads = append(m.threads, thread)
		return []glua.LValue{m.errorValue(l, err)}, false
	}
	results = arguments(thread, 1)
	thread.SetTop(0)
	m.threads = append(m.threads, thread)
	return results, true
}

// idleThread is one that runs nothing.
func (m *machine) idleThread(l *glua.LState) *glua.LState {
	if last := len(m.threads) - 1; last >= 0 {
		thread := m.threads[last]
		m.threads = m.threads[:last]
		return thread
	}
	return m.newThread(l)
}

func (m *machine) newThread(l *glua.LState) *glua.LState {
	m.budget.chargeBytes(l, threadCost)
	l.RemoveContext() // else the thread gets a context of its own, with a goroutine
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
	if words, ok := api.Object.(glua.LString); ok {
		message := strings.Clone(rewordError(string(words))) // a constant cannot be tracked
		m.budget.chargeBytes(l, len(message))
		m.budget.trackString(message)
		return glua.LString(message)
	}
	return api.Object
}

// pcall returns the text of an error that a command has made, as Redis does.
func (m *machine) pcall(l *glua.LState) int {
	results, ok := m.protect(l, l.CheckAny(1), arguments(l, 2)...)
	if t, isTable := first(results).(*glua.LTable); isTable && !ok {
		if words, ok := t.RawGetString("err").(glua.LString); ok {
			results[0] = words
		}
	}
	return pushAll(l, ok, results)
}

// xpcall lets a function make something of the error.
func (m *machine) xpcall(l *glua.LState) int {
	f, handler := l.CheckAny(1), l.CheckAny(2)
	results, ok := m.protect(l, f)
	if !ok {
		l.Push(handler)
		l.Push(results[0])
		l.Call(1, 1)
		results[0] = l.Get(-1)
	}
	return pushAll(l, ok, results)
}

func first(results []glua.LValue) glua.LValue {
	if len(results) == 0 {
		return glua.LNil
	}
	return results[0]
}

func pushAll(l *glua.LState, ok bool, results []glua.LValue) int {
	l.Push(glua.LBool(ok))
	return 1 + push(l, results)
}
