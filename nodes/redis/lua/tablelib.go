package lua

import (
	"sort"

	glua "github.com/yuin/gopher-lua"
)

// openTable returns the library table. Its functions keep the invariants that table.go describes, and charge their work
// to the run's [budget]. Moving 16 elements within a slice counts as one step.
func (m *machine) openTable() (string, map[string]glua.LValue) {
	return "table", m.library(map[string]glua.LGFunction{
		"concat": m.join, "foreach": m.forEach, "foreachi": m.forEachI, "getn": getN, "insert": m.insert,
		"maxn": maxN, "remove": m.remove, "sort": m.sort,
	})
}

func getN(l *glua.LState) int {
	l.Push(glua.LNumber(l.CheckTable(1).Len()))
	return 1
}

func maxN(l *glua.LState) int {
	largest := glua.LNumber(0)
	for key := range eachField(l.CheckTable(1)) {
		if n, ok := key.(glua.LNumber); ok {
			largest = max(largest, n)
		}
	}
	l.Push(largest)
	return 1
}

// join implements table.concat.
func (m *machine) join(l *glua.LState) int {
	t := l.CheckTable(1)
	separator := ""
	if l.Get(2) != glua.LNil {
		separator = checkString(l, 2)
	}
	from := optInt(l, 3, 1)
	to := optInt(l, 4, t.Len())

	var joined []byte
	for i := from; i <= to; i++ {
		v := item(t, i)
		if !isStringOrNumber(v) {
			l.RaiseError("invalid value (%s) at index %d in table for 'concat'", v.Type(), i)
		}
		before := len(joined)
		joined = appendString(joined, v)
		if i < to {
			joined = append(joined, separator...)
		}
		m.budget.chargeBytes(l, len(joined)-before)
		m.budget.chargeSteps(l, 1)
	}
	return m.pushString(l, string(joined))
}

// insert implements table.insert(t, [position,] value). The default position is after the last element.
func (m *machine) insert(l *glua.LState) int {
	t := m.writable(l, 1)
	end := t.Len() + 1
	at := end
	value := l.Get(l.GetTop())
	switch l.GetTop() {
	case 2:
	case 3:
		at = checkInt(l, 2)
	default:
		l.RaiseError("wrong number of arguments to 'insert'")
	}

	switch {
	case 1 <= at && at < end:
		// Shift within the slice. The new last element is then taken out and stored again, because only rawSet charges
		// its memory and keeps the invariants of table.go.
		m.budget.chargeSteps(l, (end-at)/16)
		t.Insert(at, value)
		last := t.Remove(end)
		trim(t, end-1)
		m.rawSet(l, t, glua.LNumber(end), last)
	default: // outside the slice: before it the elements move one by one, and after it none does
		for i := end; i > at; i-- {
			m.budget.chargeSteps(l, 1)
			m.rawSet(l, t, glua.LNumber(i), item(t, i-1))
		}
		m.rawSet(l, t, glua.LNumber(at), value)
	}
	return 0
}

func (m *machine) remove(l *glua.LState) int {
	t := m.writable(l, 1)
	size := t.Len()
	at := optInt(l, 2, size)
	if at < 1 || at > size {
		return 0
	}
	m.budget.chargeSteps(l, (size-at)/16)
	l.Push(t.Remove(at))
	trim(t, size-1)
	return 1
}

// sort implements table.sort. It sorts a copy, whose memory it refunds at the end.
func (m *machine) sort(l *glua.LState) int {
	t := m.writable(l, 1)
	less := l.LessThan
	if l.Get(2) != glua.LNil {
		f := l.CheckFunction(2)
		less = func(a, b glua.LValue) bool { return glua.LVAsBool(callValue(l, f, a, b)) }
	}

	values := make([]glua.LValue, t.Len())
	m.budget.chargeBytes(l, itemCost*len(values))
	for i := range values {
		values[i] = t.RawGetInt(i + 1)
	}
	sort.Slice(values, func(i, j int) bool {
		m.budget.chargeSteps(l, 1)
		return less(values[i], values[j])
	})

	for i, v := range values {
		m.setItem(l, t, i+1, v)
	}
	// Refund the copy.
	m.budget.bytes += itemCost * len(values)
	return 0
}

func (m *machine) forEach(l *glua.LState) int {
	t := m.readable(l, 1)
	f := l.CheckFunction(2)
	for key, value := range eachField(t) {
		if m.visit(l, f, key, value) {
			return 1
		}
	}
	return 0
}

func (m *machine) forEachI(l *glua.LState) int {
	t := l.CheckTable(1)
	f := l.CheckFunction(2)
	for i := range t.Len() {
		if m.visit(l, f, glua.LNumber(i+1), item(t, i+1)) {
			return 1
		}
	}
	return 0
}

// visit calls f, and pushes its result unless that is nil. Such a result ends table.foreach and table.foreachi.
func (m *machine) visit(l *glua.LState, f, key, value glua.LValue) (pushed bool) {
	m.budget.chargeSteps(l, 1)
	result := callValue(l, f, key, value)
	if result != glua.LNil {
		l.Push(result)
	}
	return result != glua.LNil
}

// baseNext implements next.
func (m *machine) baseNext(l *glua.LState) int {
	key, value := nextField(m.readable(l, 1), l.Get(2))
	l.Push(key)
	if key == glua.LNil {
		return 1
	}
	l.Push(value)
	return 2
}

// nextItem is the iterator function of ipairs.
func nextItem(l *glua.LState) int {
	i := checkInt(l, 2) + 1
	value := item(l.CheckTable(1), i)
	if value == glua.LNil {
		return 0
	}
	l.Push(glua.LNumber(i))
	l.Push(value)
	return 2
}

// iterator returns a function such as pairs. That function returns the three values of a generic for loop: the iterator
// function step, the table, and the initial key first.
func (m *machine) iterator(step glua.LGFunction, first glua.LValue) glua.LGFunction {
	f := m.lua.NewFunction(step)
	return func(l *glua.LState) int {
		t := l.CheckTable(1)
		l.Push(f)
		l.Push(t)
		l.Push(first)
		return 3
	}
}

func unpack(l *glua.LState) int {
	t := l.CheckTable(1)
	from := optInt(l, 2, 1)
	to := optInt(l, 3, t.Len())
	// Use 64 bits, because int may have only 32, which the difference and the loop below could overflow.
	if int64(to)-int64(from) >= maxRegisters {
		l.RaiseError("too many results to unpack")
	}
	top := l.GetTop()
	for i := int64(from); i <= int64(to); i++ {
		l.Push(item(t, int(i)))
	}
	return l.GetTop() - top
}
