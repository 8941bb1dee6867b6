package script

import (
	"iter"

	lua "github.com/yuin/gopher-lua"
)

// coroutine runs a function on its own Lua thread and goroutine. The coroutines of gopher-lua lose values and crash
// when resume passes fewer values than yield expects.
type coroutine struct {
	status string       // as coroutine.status reports it
	values []lua.LValue // passed by resume, yield or return
	err    error        // raised by the function
	resume func() (struct{}, bool)
	yield  func(struct{}) bool
	stop   func()
}

func (m *machine) openCoroutine() (string, map[string]lua.LValue) {
	return "coroutine", m.library(map[string]lua.LGFunction{
		"create": m.create, "wrap": m.wrap, "yield": m.yield, "running": m.runningCoroutine,
		"resume": func(l *lua.LState) int {
			results, ok := m.resume(l, m.checkCoroutine(l), arguments(l, 2))
			l.Push(lua.LBool(ok))
			return 1 + push(l, results)
		},
		"status": func(l *lua.LState) int {
			l.Push(lua.LString(m.coroutines[m.checkCoroutine(l)].status))
			return 1
		},
	})
}

func (m *machine) checkCoroutine(l *lua.LState) *lua.LState {
	thread, _ := l.Get(1).(*lua.LState)
	if m.coroutines[thread] == nil {
		l.ArgError(1, "coroutine expected")
	}
	return thread
}

func (m *machine) create(l *lua.LState) int {
	f := l.CheckFunction(1)
	thread, co := m.newThread(l), &coroutine{status: "suspended"}
	co.resume, co.stop = iter.Pull(func(yield func(struct{}) bool) {
		co.yield = yield
		thread.Push(f)
		co.err = thread.PCall(push(thread, co.values), lua.MultRet, nil)
		co.values = arguments(thread, 1)
	})
	m.coroutines[thread] = co
	l.Push(thread)
	return 1
}

func (m *machine) wrap(l *lua.LState) int {
	m.create(l)
	thread := l.Get(-1).(*lua.LState)
	l.Push(l.NewFunction(func(l *lua.LState) int {
		results, ok := m.resume(l, thread, arguments(l, 1))
		if !ok {
			l.Error(results[0], 1)
		}
		return push(l, results)
	}))
	return 1
}

// resume runs a coroutine until it yields or ends, and returns its values, or its error and false.
func (m *machine) resume(l, thread *lua.LState, args []lua.LValue) (results []lua.LValue, ok bool) {
	co, caller := m.coroutines[thread], m.current
	if co.status != "suspended" {
		return []lua.LValue{lua.LString("cannot resume " + co.status + " coroutine")}, false
	}
	if caller != nil {
		m.coroutines[caller].status = "normal"
	}
	co.status, co.values, m.current = "running", args, thread
	_, yielded := co.resume()
	if co.status, m.current = "suspended", caller; !yielded {
		co.status = "dead"
	}
	if caller != nil {
		m.coroutines[caller].status = "running"
	}
	if m.budget.check(l); co.err != nil {
		return []lua.LValue{m.raised(l, co.err)}, false
	}
	return co.values, true
}

func (m *machine) yield(l *lua.LState) int {
	co := m.coroutines[l]
	if co == nil { // the main thread, or that of a protected call
		l.Error(lua.LString("attempt to yield across metamethod/C-call boundary"), 0)
		return 0
	}
	if co.values = arguments(l, 1); !co.yield(struct{}{}) {
		l.Error(lua.LString("the script has ended"), 0)
	}
	return push(l, co.values)
}

func (m *machine) runningCoroutine(l *lua.LState) int {
	if m.current == nil {
		l.Push(lua.LNil)
	} else {
		l.Push(m.current)
	}
	return 1
}

// stopCoroutines ends the goroutines of a run.
func (m *machine) stopCoroutines() {
	for _, co := range m.coroutines {
		co.stop()
	}
	clear(m.coroutines)
}

// arguments returns the arguments of a function, beginning with number from.
func arguments(l *lua.LState, from int) []lua.LValue {
	values := make([]lua.LValue, max(0, l.GetTop()-from+1))
	for i := range values {
		values[i] = l.Get(from + i)
	}
	return values
}

// push pushes values, and returns their number.
func push(l *lua.LState, values []lua.LValue) int {
	for _, v := range values {
		l.Push(v)
	}
	return len(values)
}
