package lua

import (
	"iter"

	glua "github.com/yuin/gopher-lua"
)

// coroutine runs a function on its own Lua thread and goroutine. It replaces the coroutines of gopher-lua, which lose
// values, and crash when resume passes fewer values than yield expects.
type coroutine struct {
	status string        // as coroutine.status reports it
	values []glua.LValue // passed by resume, yield or return
	err    error         // raised by the function
	resume func() (struct{}, bool)
	yield  func(struct{}) bool
	stop   func()
}

func (m *machine) openCoroutine() (string, map[string]glua.LValue) {
	return "coroutine", m.library(map[string]glua.LGFunction{
		"create": m.create, "wrap": m.wrap, "yield": m.yield, "running": m.runningCoroutine,
		"resume": func(l *glua.LState) int {
			results, ok := m.resume(l, m.checkCoroutine(l), arguments(l, 2))
			return pushAll(l, ok, results)
		},
		"status": func(l *glua.LState) int {
			l.Push(glua.LString(m.coroutines[m.checkCoroutine(l)].status))
			return 1
		},
	})
}

func (m *machine) checkCoroutine(l *glua.LState) *glua.LState {
	thread, _ := l.Get(1).(*glua.LState)
	if m.coroutines[thread] == nil {
		l.ArgError(1, "coroutine expected")
	}
	return thread
}

// create implements coroutine.create. The function starts at the first resume.
func (m *machine) create(l *glua.LState) int {
	f := l.CheckFunction(1)
	thread := m.newThread(l)
	co := &coroutine{status: "suspended"}
	// iter.Pull provides the switch between goroutines: co.resume runs the body until it calls co.yield or returns. The
	// Lua values travel in co.values, in both directions.
	co.resume, co.stop = iter.Pull(func(yield func(struct{}) bool) {
		co.yield = yield
		thread.Push(f)
		co.err = thread.PCall(push(thread, co.values), glua.MultRet, nil)
		co.values = arguments(thread, 1)
	})

	m.coroutines[thread] = co
	l.Push(thread)
	return 1
}

// wrap implements coroutine.wrap. It returns a function that resumes a new coroutine, and raises any error of that
// coroutine in the caller.
func (m *machine) wrap(l *glua.LState) int {
	m.create(l)
	thread := l.Get(-1).(*glua.LState)
	l.Push(l.NewFunction(func(l *glua.LState) int {
		results, ok := m.resume(l, thread, arguments(l, 1))
		if !ok {
			l.Error(results[0], 1)
		}
		return push(l, results)
	}))
	return 1
}

// resume runs a coroutine until it yields or ends, and returns its values, or its error and false.
func (m *machine) resume(l, thread *glua.LState, args []glua.LValue) (results []glua.LValue, ok bool) {
	co := m.coroutines[thread]
	caller := m.current
	if co.status != "suspended" {
		return []glua.LValue{glua.LString("cannot resume " + co.status + " coroutine")}, false
	}

	// In Lua, a coroutine that has resumed another one has the status "normal".
	if caller != nil {
		m.coroutines[caller].status = "normal"
	}
	co.status = "running"
	co.values = args
	m.current = thread

	_, yielded := co.resume()
	co.status = "suspended"
	m.current = caller
	if !yielded {
		co.status = "dead"
	}
	if caller != nil {
		m.coroutines[caller].status = "running"
	}

	// A script must not be able to catch the error of an exceeded limit.
	m.budget.check(l)
	if co.err != nil {
		return []glua.LValue{m.errorValue(l, co.err)}, false
	}
	return co.values, true
}

func (m *machine) yield(l *glua.LState) int {
	co := m.coroutines[l]
	if co == nil { // the main thread, or that of a protected call
		l.Error(glua.LString("attempt to yield across metamethod/C-call boundary"), 0)
		return 0
	}
	co.values = arguments(l, 1)
	// yield returns false once stopCoroutines has run. The error unwinds the coroutine, so that its goroutine ends.
	if !co.yield(struct{}{}) {
		l.Error(glua.LString("the script has ended"), 0)
	}
	return push(l, co.values)
}

func (m *machine) runningCoroutine(l *glua.LState) int {
	if m.current == nil {
		l.Push(glua.LNil)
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
func arguments(l *glua.LState, from int) []glua.LValue {
	values := make([]glua.LValue, max(0, l.GetTop()-from+1))
	for i := range values {
		values[i] = l.Get(from + i)
	}
	return values
}

// push pushes values, and returns their number.
func push(l *glua.LState, values []glua.LValue) int {
	for _, v := range values {
		l.Push(v)
	}
	return len(values)
}
