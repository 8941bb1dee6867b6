package script

import (
	"math"
	"math/bits"
	"sort"

	lua "github.com/yuin/gopher-lua"
)

func (m *machine) openMath() (string, map[string]lua.LValue) {
	all := m.theirs(lua.OpenMath, "math", "abs", "acos", "asin", "atan", "atan2", "ceil", "cos", "cosh", "deg", "exp",
		"floor", "fmod", "frexp", "ldexp", "log", "log10", "max", "min", "mod", "modf", "pi", "pow", "rad", "sin", "sinh",
		"sqrt", "tan", "tanh")
	all["huge"] = lua.LNumber(math.Inf(1))
	for name, f := range m.library(map[string]lua.LGFunction{"random": m.rand, "randomseed": m.seed}) {
		all[name] = f
	}
	return "math", all
}

// next gives the next of Redis's random numbers, below 2^31: after a seed they are always the same.
func (m *machine) next() float64 {
	m.random = (m.random*0x5DEECE66D + 0xB) & (1<<48 - 1)
	return float64(m.random >> 17)
}

func (m *machine) seed(l *lua.LState) int {
	m.random = uint64(uint32(int64(l.CheckNumber(1))))<<16 | 0x330E
	return 0
}

func (m *machine) rand(l *lua.LState) int {
	r, from, to := math.Mod(m.next(), 1<<31-1)/(1<<31-1), lua.LNumber(1), lua.LNumber(0)
	switch l.GetTop() {
	case 0:
		l.Push(lua.LNumber(r))
		return 1
	case 1:
		to = l.CheckNumber(1)
	case 2:
		from, to = l.CheckNumber(1), l.CheckNumber(2)
	default:
		l.RaiseError("wrong number of arguments")
	}
	if from > to {
		l.ArgError(l.GetTop(), "interval is empty")
	}
	l.Push(lua.LNumber(math.Floor(r*float64(to-from+1))) + from)
	return 1
}

func (m *machine) openBit() (string, map[string]lua.LValue) {
	fold := func(f func(a, b int32) int32) lua.LGFunction {
		return func(l *lua.LState) int {
			n := bitsOf(l, 1)
			for i := 2; i <= l.GetTop(); i++ {
				n = f(n, bitsOf(l, i))
			}
			l.Push(lua.LNumber(n))
			return 1
		}
	}
	shift := func(f func(a int32, by int) int32) lua.LGFunction {
		return func(l *lua.LState) int {
			l.Push(lua.LNumber(f(bitsOf(l, 1), int(bitsOf(l, 2)&31))))
			return 1
		}
	}
	return "bit", m.library(map[string]lua.LGFunction{
		"tobit":   fold(func(a, _ int32) int32 { return a }),
		"band":    fold(func(a, b int32) int32 { return a & b }),
		"bor":     fold(func(a, b int32) int32 { return a | b }),
		"bxor":    fold(func(a, b int32) int32 { return a ^ b }),
		"bnot":    shift1(func(a int32) int32 { return ^a }),
		"bswap":   shift1(func(a int32) int32 { return int32(bits.ReverseBytes32(uint32(a))) }),
		"lshift":  shift(func(a int32, by int) int32 { return a << by }),
		"rshift":  shift(func(a int32, by int) int32 { return int32(uint32(a) >> by) }),
		"arshift": shift(func(a int32, by int) int32 { return a >> by }),
		"rol":     shift(func(a int32, by int) int32 { return int32(bits.RotateLeft32(uint32(a), by)) }),
		"ror":     shift(func(a int32, by int) int32 { return int32(bits.RotateLeft32(uint32(a), -by)) }),
		"tohex":   toHex,
	})
}

func shift1(f func(int32) int32) lua.LGFunction {
	return func(l *lua.LState) int {
		l.Push(lua.LNumber(f(bitsOf(l, 1))))
		return 1
	}
}

// bitsOf is argument n modulo 2^32.
func bitsOf(l *lua.LState, n int) int32 {
	return int32(uint32(int64(math.Mod(math.RoundToEven(float64(l.CheckNumber(n))), 1<<32))))
}

func toHex(l *lua.LState) int {
	value, digits := uint32(bitsOf(l, 1)), 8
	letters := "0123456789abcdef"
	if l.GetTop() > 1 {
		if digits = int(bitsOf(l, 2)); digits < 0 {
			digits, letters = -digits, "0123456789ABCDEF"
		}
	}
	digits = min(digits, 8)
	hex := make([]byte, max(digits, 0))
	for i := len(hex) - 1; i >= 0; i-- {
		hex[i] = letters[value&15]
		value >>= 4
	}
	l.Push(lua.LString(hex))
	return 1
}

func (m *machine) openTable() (string, map[string]lua.LValue) {
	all := m.theirs(lua.OpenTable, "table", "getn", "maxn")
	for name, f := range m.library(map[string]lua.LGFunction{"concat": m.join, "foreach": forEach, "foreachi": forEachI,
		"insert": m.insert, "remove": m.remove, "sort": m.sort}) {
		all[name] = f
	}
	return "table", all
}

func (m *machine) join(l *lua.LState) int {
	t, between := l.CheckTable(1), ""
	if l.GetTop() > 1 && l.Get(2) != lua.LNil {
		between = text(l, 2)
	}
	from, to := l.OptInt(3, 1), l.OptInt(4, t.Len())
	var joined []byte
	for i := from; i <= to; i++ {
		v := t.RawGetInt(i)
		if !isText(v) {
			l.RaiseError("invalid value (%s) at index %d in table for 'concat'", v.Type(), i)
		}
		before := len(joined)
		if joined = appendText(joined, v); i < to {
			joined = append(joined, between...)
		}
		m.budget.take(l, len(joined)-before)
		m.budget.work(l, 1)
	}
	l.Push(lua.LString(joined))
	return 1
}

func (m *machine) insert(l *lua.LState) int {
	t := m.writable(l, 1)
	at := t.Len() + 1
	switch l.GetTop() {
	case 2:
	case 3:
		at = l.CheckInt(2)
	default:
		l.RaiseError("wrong number of arguments to 'insert'")
	}
	m.budget.work(l, max(0, t.Len()-at)/16)
	m.grow(l, t, lua.LNumber(max(at, t.Len()+1)))
	t.Insert(at, l.Get(l.GetTop()))
	return 0
}

func (m *machine) remove(l *lua.LState) int {
	t := m.writable(l, 1)
	size := t.Len()
	at := l.OptInt(2, size)
	if at < 1 || at > size {
		l.Push(lua.LNil)
		return 1
	}
	m.budget.work(l, (size-at)/16)
	l.Push(t.Remove(at))
	return 1
}

func (m *machine) sort(l *lua.LState) int {
	t := m.writable(l, 1)
	less := func(a, b lua.LValue) bool { return l.LessThan(a, b) }
	if l.GetTop() > 1 && l.Get(2) != lua.LNil {
		f := l.CheckFunction(2)
		less = func(a, b lua.LValue) bool {
			l.Push(f)
			l.Push(a)
			l.Push(b)
			l.Call(2, 1)
			defer l.Pop(1)
			return l.ToBool(-1)
		}
	}
	values := make([]lua.LValue, t.Len())
	m.budget.take(l, 16*len(values))
	for i := range values {
		values[i] = t.RawGetInt(i + 1)
	}
	sort.Slice(values, func(i, j int) bool {
		m.budget.work(l, 1)
		return less(values[i], values[j])
	})
	for i, v := range values {
		t.RawSetInt(i+1, v)
	}
	return 0
}

func forEach(l *lua.LState) int {
	t, f := l.CheckTable(1), l.CheckFunction(2)
	for key, value := t.Next(lua.LNil); key != lua.LNil; key, value = t.Next(key) {
		if visit(l, f, key, value) {
			return 1
		}
	}
	return 0
}

func forEachI(l *lua.LState) int {
	t, f := l.CheckTable(1), l.CheckFunction(2)
	for i := 1; i <= t.Len(); i++ {
		if visit(l, f, lua.LNumber(i), t.RawGetInt(i)) {
			return 1
		}
	}
	return 0
}

// visit calls f, and leaves what it returns unless that is nil.
func visit(l *lua.LState, f *lua.LFunction, key, value lua.LValue) (end bool) {
	l.Push(f)
	l.Push(key)
	l.Push(value)
	l.Call(2, 1)
	if l.Get(-1) != lua.LNil {
		return true
	}
	l.Pop(1)
	return false
}

// openCoroutine lets each coroutine use the budget of its run.
func (m *machine) openCoroutine() (string, map[string]lua.LValue) {
	all := m.theirs(lua.OpenCoroutine, "coroutine", "create", "resume", "running", "status", "wrap", "yield")
	for _, name := range []string{"create", "wrap"} {
		begin := all[name].(*lua.LFunction).GFunction
		all[name] = m.lua.NewFunction(func(l *lua.LState) int {
			m.budget.take(l, threadCost)
			l.RemoveContext() // else the coroutine gets a context of its own, with a goroutine
			defer l.SetContext(&m.budget)
			n := begin(l)
			thread := l.Get(-1)
			if wrapped, ok := thread.(*lua.LFunction); ok {
				thread = wrapped.Upvalues[0].Value()
			}
			thread.(*lua.LState).SetContext(&m.budget)
			return n
		})
	}
	return "coroutine", all
}
