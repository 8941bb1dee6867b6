package script

import (
	"strings"

	lua "github.com/yuin/gopher-lua"
)

// maxProtected is how many protected calls may stand within each other.
const maxProtected = 150

// protect calls f, and returns what it returns or raises. It runs on a thread of its own: where an error ends a call,
// gopher-lua takes the variables that functions share from each other on the whole thread.
func (m *machine) protect(l *lua.LState, f lua.LValue, args ...lua.LValue) (results []lua.LValue, ok bool) {
	if m.protected++; m.protected > maxProtected {
		m.protected--
		l.RaiseError("stack overflow")
	}
	defer func() { m.protected-- }()
	thread := m.thread(l)
	thread.Push(f)
	err := thread.PCall(push(thread, args), lua.MultRet, nil)
	m.budget.check(l)
	if err != nil {
		thread.SetTop(0)
		m.threads = append(m.threads, thread)
		return []lua.LValue{m.raised(l, err)}, false
	}
	results = arguments(thread, 1)
	thread.SetTop(0)
	m.threads = append(m.threads, thread)
	return results, true
}

// thread is one that runs nothing.
func (m *machine) thread(l *lua.LState) *lua.LState {
	if last := len(m.threads) - 1; last >= 0 {
		thread := m.threads[last]
		m.threads = m.threads[:last]
		return thread
	}
	return m.newThread(l)
}

func (m *machine) newThread(l *lua.LState) *lua.LState {
	m.budget.take(l, threadCost)
	l.RemoveContext() // else the thread gets a context of its own, with a goroutine
	defer l.SetContext(&m.budget)
	thread, _ := l.NewThread()
	thread.SetContext(&m.budget)
	return thread
}

// raised returns the value of a caught error. A message is a new string, so its memory is counted.
func (m *machine) raised(l *lua.LState, err error) lua.LValue {
	api, ok := err.(*lua.ApiError)
	if !ok {
		return lua.LString(err.Error())
	}
	if words, ok := api.Object.(lua.LString); ok {
		message := strings.Clone(wording(string(words))) // a constant cannot be tracked
		m.budget.take(l, len(message))
		m.budget.trackString(message)
		return lua.LString(message)
	}
	return api.Object
}

// pcall returns the text of an error that a command has made, as Redis does.
func (m *machine) pcall(l *lua.LState) int {
	results, ok := m.protect(l, l.CheckAny(1), arguments(l, 2)...)
	if t, isTable := first(results).(*lua.LTable); isTable && !ok {
		if words, ok := t.RawGetString("err").(lua.LString); ok {
			results[0] = words
		}
	}
	return pushAll(l, ok, results)
}

// xpcall lets a function make something of the error.
func (m *machine) xpcall(l *lua.LState) int {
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

func first(results []lua.LValue) lua.LValue {
	if len(results) == 0 {
		return lua.LNil
	}
	return results[0]
}

func pushAll(l *lua.LState, ok bool, results []lua.LValue) int {
	l.Push(lua.LBool(ok))
	return 1 + push(l, results)
}
