package lua

import (
	"math"
	"slices"

	glua "github.com/yuin/gopher-lua"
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

func (internal) String() string        { return "internal" }
func (internal) Type() glua.LValueType { return glua.LTUserData }

// sparse holds the integer keys of a table that lie beyond its slice. It is stored in the table itself, under the key
// internal{}. keys lists the keys of values, so that a traversal can visit them in ascending order. Sorting is put off
// until a traversal needs it, and unsorted is set while keys is out of order.
type sparse struct {
	internal
	values   map[int]glua.LValue // a deleted key stays, with the value nil
	keys     []int
	unsorted bool
}

// pendingKey stands for an integer key in a table constructor, until completeTable stores the field properly.
type pendingKey struct {
	internal
	index int
}

// sliceIndex returns key as an integer, if gopher-lua would keep it in the slice.
func sliceIndex(key glua.LValue) (int, bool) {
	n, ok := key.(glua.LNumber)
	if !ok || !(n >= 1 && n < glua.LNumber(glua.MaxArrayIndex)) {
		return 0, false
	}
	return int(n), glua.LNumber(int(n)) == n
}

// sparsePart returns nil if t has none.
func sparsePart(t *glua.LTable) *sparse {
	s, _ := t.RawGetH(internal{}).(*sparse)
	return s
}

func (s *sparse) get(i int) glua.LValue {
	// Go's nil means that the key was never stored, whereas glua.LNil is the value of a deleted key.
	if s == nil || s.values[i] == nil {
		return glua.LNil
	}
	return s.values[i]
}

// after returns the first field with a key above i, or nil.
func (s *sparse) after(i int) (key, value glua.LValue) {
	if s == nil {
		return glua.LNil, glua.LNil
	}
	if s.unsorted {
		slices.Sort(s.keys)
		s.unsorted = false
	}
	from, _ := slices.BinarySearch(s.keys, i+1)
	for _, k := range s.keys[from:] {
		if v := s.values[k]; v != glua.LNil {
			return glua.LNumber(k), v
		}
	}
	return glua.LNil, glua.LNil
}

func rawGet(t *glua.LTable, key glua.LValue) glua.LValue {
	if i, ok := sliceIndex(key); ok && i > t.Len() {
		return sparsePart(t).get(i)
	}
	return t.RawGet(key)
}

// item returns t[i], without metamethods.
func item(t *glua.LTable, i int) glua.LValue { return rawGet(t, glua.LNumber(i)) }

// rawSet stores a field without metamethods, and counts its memory.
func (m *machine) rawSet(l *glua.LState, t *glua.LTable, key, value glua.LValue) {
	if i, ok := sliceIndex(key); ok {
		m.setItem(l, t, i, value)
		return
	}
	if n, ok := key.(glua.LNumber); ok && math.IsNaN(float64(n)) {
		l.RaiseError("table index is NaN")
	} else if key == glua.LNil {
		l.RaiseError("table index is nil")
	}
	if value != glua.LNil && t.RawGetH(key) == glua.LNil {
		m.budget.chargeTable(l, t, fieldCost)
	}
	t.RawSetH(key, value)
}

// setItem is rawSet for a key that sliceIndex accepts.
func (m *machine) setItem(l *glua.LState, t *glua.LTable, i int, value glua.LValue) {
	size := t.Len()
	if i <= size {
		t.RawSetInt(i, value)
		if i == size && value == glua.LNil {
			trim(t, size)
		}
		return
	}

	// Appending may close the gap to keys of the sparse part, which then move to the slice.
	s := sparsePart(t)
	if i == size+1 {
		for value != glua.LNil {
			m.budget.chargeTable(l, t, itemCost)
			t.RawSetInt(i, value)
			i++
			value = s.get(i)
			if value != glua.LNil {
				s.values[i] = glua.LNil
			}
		}
		return
	}

	// Any higher key belongs to the sparse part.
	if s == nil {
		s = &sparse{values: map[int]glua.LValue{}}
		t.RawSetH(internal{}, s)
	}
	if s.values[i] == nil {
		m.budget.chargeTable(l, t, fieldCost)
		if len(s.keys) > 0 && i < s.keys[len(s.keys)-1] {
			s.unsorted = true
		}
		s.keys = append(s.keys, i)
	}
	s.values[i] = value
}

// trim removes trailing nils from the slice of t, which has at most size elements.
func trim(t *glua.LTable, size int) {
	for ; size > 0 && t.RawGetInt(size) == glua.LNil; size-- {
		t.Remove(size)
	}
}

// nextField is Lua's next. It yields positive integer keys in ascending order, then the others in insertion order.
func nextField(t *glua.LTable, key glua.LValue) (k, v glua.LValue) {
	// A nil key begins the traversal, and i is then 0. The slice comes first, then the sparse part, then all other
	// keys.
	if i, ok := sliceIndex(key); ok || key == glua.LNil {
		size := t.Len()
		if i < size {
			return t.Next(key)
		}
		k, v = sparsePart(t).after(i)
		if k != glua.LNil {
			return k, v
		}
		// The integer keys are exhausted. gopher-lua continues with the others after the last index of the slice.
		key = glua.LNil
		if size > 0 {
			key = glua.LNumber(size)
		}
	}

	// Skip the field that holds the sparse part.
	k, v = t.Next(key)
	if k == (internal{}) {
		return t.Next(k)
	}
	return k, v
}

// eachField iterates over t in the order of nextField.
func eachField(t *glua.LTable) func(yield func(key, value glua.LValue) bool) {
	return func(yield func(key, value glua.LValue) bool) {
		for k, v := nextField(t, glua.LNil); k != glua.LNil && yield(k, v); {
			k, v = nextField(t, k)
		}
	}
}

// maxIndexChain is the number of __index or __newindex tables that one access may follow.
const maxIndexChain = 100

// index returns object[key], with metamethods.
func index(l *glua.LState, object, key glua.LValue) glua.LValue {
	for range maxIndexChain {
		t, isTable := object.(*glua.LTable)
		if isTable {
			if v := rawGet(t, key); v != glua.LNil || t.Metatable == glua.LNil {
				return v
			}
		}
		switch handler := l.GetMetaField(object, "__index"); {
		case handler == glua.LNil && isTable:
			return glua.LNil
		case handler == glua.LNil:
			l.RaiseError("attempt to index a %s value", object.Type())
		case handler.Type() == glua.LTFunction:
			return callValue(l, handler, object, key)
		default:
			object = handler
		}
	}
	l.RaiseError("loop in gettable")
	return nil
}

// callValue calls f, and returns its first result.
func callValue(l *glua.LState, f glua.LValue, args ...glua.LValue) glua.LValue {
	l.Push(f)
	l.Call(push(l, args), 1)
	result := l.Get(-1)
	l.Pop(1)
	return result
}

// getField implements t[k] for the [rewriter].
func getField(l *glua.LState) int {
	l.Push(index(l, l.Get(1), l.Get(2)))
	return 1
}

// setField implements t[k] = v for the [rewriter], with metamethods.
func (m *machine) setField(l *glua.LState) int {
	object := l.Get(1)
	key := l.Get(2)
	value := l.Get(3)
	for range maxIndexChain {
		t, isTable := object.(*glua.LTable)
		switch handler := l.GetMetaField(object, "__newindex"); {
		case isTable && (handler == glua.LNil || rawGet(t, key) != glua.LNil):
			m.rawSet(l, t, key, value)
			return 0
		case handler == glua.LNil:
			l.RaiseError("attempt to index a %s value", object.Type())
		case handler.Type() == glua.LTFunction:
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
func lengthOf(l *glua.LState) int {
	switch v := l.Get(1).(type) {
	case glua.LString:
		l.Push(glua.LNumber(len(v)))
	case *glua.LTable:
		l.Push(glua.LNumber(v.Len()))
	default:
		l.RaiseError("attempt to get length of a %s value", v.Type())
	}
	return 1
}

// constructorKey keeps a computed key of a table constructor, as in {[n] = v}, out of the slice. It disguises a
// positive integer as a [pendingKey], which [machine.completeTable] resolves.
func constructorKey(l *glua.LState) int {
	if i, ok := sliceIndex(l.Get(1)); ok {
		l.Replace(1, pendingKey{index: i})
	}
	return 1
}

// completeTable takes a table fresh from its constructor, the number of its list items, and the values of a final
// call or "...". It establishes the invariants, counts the memory, and returns the table.
func (m *machine) completeTable(l *glua.LState) int {
	t := l.CheckTable(1)
	items := checkInt(l, 2)
	for i := 3; i <= l.GetTop(); i++ {
		items++
		t.RawSetInt(items, l.Get(i))
	}
	m.budget.chargeTable(l, t, tableCost+items*itemCost)
	trim(t, items)

	// Store the fields that constructorKey has disguised. They come after the slice in a traversal.
	last := glua.LValue(glua.LNil)
	if t.Len() > 0 {
		last = glua.LNumber(t.Len())
	}
	for k, v := t.Next(last); k != glua.LNil; k, v = t.Next(k) {
		if pending, ok := k.(pendingKey); ok {
			t.RawSetH(k, glua.LNil)
			if pending.index > items { // else a list item overrides it
				m.setItem(l, t, pending.index, v)
			}
		}
	}

	l.SetTop(1)
	return 1
}
