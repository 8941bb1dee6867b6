package script

import (
	"math"
	"slices"

	lua "github.com/yuin/gopher-lua"
)

// gopher-lua keeps every positive integer key of a table in one slice, so t[20260101] = 1 would take 300 MB and make
// #t 20260101. The functions here keep only a prefix of those keys in that slice, and the others in a [sparse] part.
// They maintain two invariants, which make LTable.Len a valid length in constant time:
//
//   - The slice does not end in nil.
//   - The sparse part holds only keys above Len()+1.
//
// Any access whose key may be a number must use rawGet, rawSet and nextField instead of the methods of LTable.

// Estimated sizes in bytes.
const (
	tableCost = 1 << 10
	itemCost  = 16  // an element of the slice
	fieldCost = 100 // any other field
)

// internal makes a Go type storable in a table. Scripts never see such values.
type internal struct{}

func (internal) String() string       { return "internal" }
func (internal) Type() lua.LValueType { return lua.LTUserData }

// sparse holds the integer keys of a table that lie beyond its slice. It is stored under the key internal{}.
type sparse struct {
	internal
	values   map[int]lua.LValue // a deleted key stays, with the value nil
	keys     []int
	unsorted bool
}

// pendingKey stands for an integer key in a table constructor, until completeTable stores the field properly.
type pendingKey struct {
	internal
	index int
}

// sliceIndex returns key as an integer, if gopher-lua would keep it in the slice.
func sliceIndex(key lua.LValue) (int, bool) {
	n, ok := key.(lua.LNumber)
	if !ok || !(n >= 1 && n < lua.LNumber(lua.MaxArrayIndex)) {
		return 0, false
	}
	return int(n), lua.LNumber(int(n)) == n
}

// sparsePart returns nil if t has none.
func sparsePart(t *lua.LTable) *sparse {
	s, _ := t.RawGetH(internal{}).(*sparse)
	return s
}

func (s *sparse) get(i int) lua.LValue {
	if s == nil || s.values[i] == nil {
		return lua.LNil
	}
	return s.values[i]
}

// after returns the first field with a key above i, or nil.
func (s *sparse) after(i int) (key, value lua.LValue) {
	if s == nil {
		return lua.LNil, lua.LNil
	}
	if s.unsorted {
		slices.Sort(s.keys)
		s.unsorted = false
	}
	from, _ := slices.BinarySearch(s.keys, i+1)
	for _, k := range s.keys[from:] {
		if v := s.values[k]; v != lua.LNil {
			return lua.LNumber(k), v
		}
	}
	return lua.LNil, lua.LNil
}

func rawGet(t *lua.LTable, key lua.LValue) lua.LValue {
	if i, ok := sliceIndex(key); ok && i > t.Len() {
		return sparsePart(t).get(i)
	}
	return t.RawGet(key)
}

func item(t *lua.LTable, i int) lua.LValue { return rawGet(t, lua.LNumber(i)) }

// rawSet stores a field without metamethods, and counts its memory.
func (m *machine) rawSet(l *lua.LState, t *lua.LTable, key, value lua.LValue) {
	if i, ok := sliceIndex(key); ok {
		m.setItem(l, t, i, value)
		return
	}
	if n, ok := key.(lua.LNumber); ok && math.IsNaN(float64(n)) {
		l.RaiseError("table index is NaN")
	} else if key == lua.LNil {
		l.RaiseError("table index is nil")
	}
	if value != lua.LNil && t.RawGetH(key) == lua.LNil {
		m.budget.takeForTable(l, t, fieldCost)
	}
	t.RawSetH(key, value)
}

// setItem is rawSet for a key that sliceIndex accepts.
func (m *machine) setItem(l *lua.LState, t *lua.LTable, i int, value lua.LValue) {
	size := t.Len()
	if i <= size {
		if t.RawSetInt(i, value); i == size && value == lua.LNil {
			trim(t, size)
		}
		return
	}
	s := sparsePart(t)
	if i == size+1 {
		for value != lua.LNil {
			m.budget.takeForTable(l, t, itemCost)
			t.RawSetInt(i, value)
			i++
			if value = s.get(i); value != lua.LNil {
				s.values[i] = lua.LNil
			}
		}
		return
	}
	if s == nil {
		s = &sparse{values: map[int]lua.LValue{}}
		t.RawSetH(internal{}, s)
	}
	if s.values[i] == nil {
		m.budget.takeForTable(l, t, fieldCost)
		s.unsorted = s.unsorted || len(s.keys) > 0 && i < s.keys[len(s.keys)-1]
		s.keys = append(s.keys, i)
	}
	s.values[i] = value
}

// trim removes trailing nils from the slice of t, which has at most size elements.
func trim(t *lua.LTable, size int) {
	for ; size > 0 && t.RawGetInt(size) == lua.LNil; size-- {
		t.Remove(size)
	}
}

// nextField is Lua's next. It yields positive integer keys in ascending order, then the others in insertion order.
func nextField(t *lua.LTable, key lua.LValue) (k, v lua.LValue) {
	if i, ok := sliceIndex(key); ok || key == lua.LNil {
		size := t.Len()
		if i < size {
			return t.Next(key)
		}
		if k, v = sparsePart(t).after(i); k != lua.LNil {
			return k, v
		}
		if key = lua.LNil; size > 0 {
			key = lua.LNumber(size)
		}
	}
	if k, v = t.Next(key); k == (internal{}) {
		return t.Next(k)
	}
	return k, v
}

// eachField iterates over t in the order of nextField.
func eachField(t *lua.LTable) func(yield func(key, value lua.LValue) bool) {
	return func(yield func(key, value lua.LValue) bool) {
		for k, v := nextField(t, lua.LNil); k != lua.LNil && yield(k, v); {
			k, v = nextField(t, k)
		}
	}
}

// maxIndexChain is the number of __index or __newindex tables that one access may follow.
const maxIndexChain = 100

// index returns object[key], with metamethods.
func index(l *lua.LState, object, key lua.LValue) lua.LValue {
	for range maxIndexChain {
		t, isTable := object.(*lua.LTable)
		if isTable {
			if v := rawGet(t, key); v != lua.LNil || t.Metatable == lua.LNil {
				return v
			}
		}
		switch handler := l.GetMetaField(object, "__index"); {
		case handler == lua.LNil && isTable:
			return lua.LNil
		case handler == lua.LNil:
			l.RaiseError("attempt to index a %s value", object.Type())
		case handler.Type() == lua.LTFunction:
			return callValue(l, handler, object, key)
		default:
			object = handler
		}
	}
	l.RaiseError("loop in gettable")
	return nil
}

// callValue calls f, and returns its first result.
func callValue(l *lua.LState, f lua.LValue, args ...lua.LValue) lua.LValue {
	l.Push(f)
	for _, arg := range args {
		l.Push(arg)
	}
	l.Call(len(args), 1)
	result := l.Get(-1)
	l.Pop(1)
	return result
}

func getField(l *lua.LState) int {
	l.Push(index(l, l.Get(1), l.Get(2)))
	return 1
}

func (m *machine) setField(l *lua.LState) int {
	object, key, value := l.Get(1), l.Get(2), l.Get(3)
	for range maxIndexChain {
		t, isTable := object.(*lua.LTable)
		switch handler := l.GetMetaField(object, "__newindex"); {
		case isTable && (handler == lua.LNil || rawGet(t, key) != lua.LNil):
			m.rawSet(l, t, key, value)
			return 0
		case handler == lua.LNil:
			l.RaiseError("attempt to index a %s value", object.Type())
		case handler.Type() == lua.LTFunction:
			callValue(l, handler, object, key, value)
			return 0
		default:
			object = handler
		}
	}
	l.RaiseError("loop in settable")
	return 0
}

// lengthOf implements #v. Lua 5.1 ignores __len on tables.
func lengthOf(l *lua.LState) int {
	switch v := l.Get(1).(type) {
	case lua.LString:
		l.Push(lua.LNumber(len(v)))
	case *lua.LTable:
		l.Push(lua.LNumber(v.Len()))
	default:
		l.RaiseError("attempt to get length of a %s value", v.Type())
	}
	return 1
}

// constructorKey keeps a computed key of a table constructor out of the slice.
func constructorKey(l *lua.LState) int {
	if i, ok := sliceIndex(l.Get(1)); ok {
		l.Replace(1, pendingKey{index: i})
	}
	return 1
}

// completeTable takes a table fresh from its constructor, the number of its list items, and the values of a final
// call or "...". It establishes the invariants, counts the memory, and returns the table.
func (m *machine) completeTable(l *lua.LState) int {
	t, items := l.CheckTable(1), checkInt(l, 2)
	for i := 3; i <= l.GetTop(); i++ {
		items++
		t.RawSetInt(items, l.Get(i))
	}
	m.budget.takeForTable(l, t, tableCost+items*itemCost)
	trim(t, items)
	last := lua.LValue(lua.LNil)
	if t.Len() > 0 {
		last = lua.LNumber(t.Len())
	}
	for k, v := t.Next(last); k != lua.LNil; k, v = t.Next(k) {
		if pending, ok := k.(pendingKey); ok {
			if t.RawSetH(k, lua.LNil); pending.index > items { // else a list item overrides it
				m.setItem(l, t, pending.index, v)
			}
		}
	}
	l.SetTop(1)
	return 1
}
