package lua

import (
	"math"
	"math/big"

	glua "github.com/yuin/gopher-lua"
)

// asNumber converts a number or a numeric string. gopher-lua's own conversion reads "010" as octal.
func asNumber(v glua.LValue) (float64, bool) {
	switch v := v.(type) {
	case glua.LNumber:
		return float64(v), true
	case glua.LString:
		return parseNumber(string(v))
	}
	return 0, false
}

// checkNumber returns argument n, which must be a number or a numeric string.
func checkNumber(l *glua.LState, n int) float64 {
	f, ok := asNumber(l.Get(n))
	if n > l.GetTop() {
		l.ArgError(n, "number expected, got no value")
	} else if !ok {
		l.TypeError(n, glua.LTNumber)
	}
	return f
}

// checkInt is checkNumber, truncated and clamped to 32 bits.
func checkInt(l *glua.LState, n int) int {
	f := checkNumber(l, n)
	if math.IsNaN(f) {
		return 0
	}
	return int(max(math.MinInt32, min(f, math.MaxInt32)))
}

// operator returns a binary operator that applies f to numbers and numeric strings. For other operands it calls the
// metamethod whose name is event, such as "__add".
func operator(event string, f func(a, b float64) float64) glua.LGFunction {
	return func(l *glua.LState) int {
		left := l.Get(1)
		right := l.Get(2)
		a, leftOK := asNumber(left)
		b, rightOK := asNumber(right)
		if leftOK && rightOK {
			l.Push(glua.LNumber(f(a, b)))
			return 1
		}

		// Only a table's metamethod counts. A string's metamethod may be this very function (see stringOperators), so
		// calling it would recurse forever.
		for _, operand := range []glua.LValue{left, right} {
			if handler := l.GetMetaField(operand, event); handler != glua.LNil && operand.Type() == glua.LTTable {
				l.Push(callValue(l, handler, left, right))
				return 1
			}
		}

		// Name the operand that is not a number.
		if leftOK {
			left = right
		}
		l.RaiseError("attempt to perform arithmetic on a %s value", left.Type())
		return 0
	}
}

// stringOperators returns metamethods for strings. gopher-lua tries them before its own conversion to a number.
func stringOperators() map[string]glua.LGFunction {
	minus := operator("__unm", func(a, _ float64) float64 { return -a })
	return map[string]glua.LGFunction{
		"__add": operator("__add", func(a, b float64) float64 { return a + b }),
		"__sub": operator("__sub", func(a, b float64) float64 { return a - b }),
		"__mul": operator("__mul", func(a, b float64) float64 { return a * b }),
		"__div": operator("__div", func(a, b float64) float64 { return a / b }),
		"__unm": func(l *glua.LState) int {
			// operator takes two operands, so repeat the only one.
			l.Push(l.Get(1))
			return minus(l)
		},
	}
}

// forBound takes the start, the limit or the step of a numeric for loop, and returns it as a number. Its second
// argument says which of the three it is, for the error message.
func forBound(l *glua.LState) int {
	n, ok := asNumber(l.Get(1))
	if !ok {
		l.RaiseError("'for' %s must be a number", l.Get(2))
	}
	l.Push(glua.LNumber(n))
	return 1
}

// modulo is a % b as Lua 5.1 defines it. The conversion to float64 keeps the compiler from fusing the multiplication
// and the subtraction, which would round differently.
func modulo(a, b float64) float64 { return a - float64(math.Floor(a/b)*b) }

// power is x^y. For an integer exponent it rounds once, as C does, whereas math.Pow rounds every partial product.
func power(x, y float64) float64 {
	result := math.Pow(x, y)
	// Keep math.Pow's result in three cases:
	//
	//   - It is exact already: the base is 2, or the result is an integer below 2^53, which a float64 holds without
	//     rounding.
	//   - The exponent is not an integer of moderate size, which the multiplication below needs.
	//   - It is 0, infinite or NaN, and so has no digits to correct.
	smallInteger := x == math.Trunc(x) && y >= 0 && math.Abs(result) < 1<<53
	exact := x == 2 || smallInteger
	canMultiply := y == math.Trunc(y) && math.Abs(y) <= 1<<16
	outOfRange := result == 0 || math.IsInf(result, 0) || math.IsNaN(result)
	if exact || !canMultiply || outOfRange {
		return result
	}

	// Exponentiate by squaring, with more bits than a float64 has, and round at the end.
	const precision = 128
	product := big.NewFloat(1).SetPrec(precision)
	square := big.NewFloat(x).SetPrec(precision)
	for n := int(math.Abs(y)); n > 0; n >>= 1 {
		if n&1 == 1 {
			product.Mul(product, square)
		}
		square.Mul(square, square)
	}
	if y < 0 {
		product.Quo(big.NewFloat(1), product)
	}

	result, _ = product.Float64()
	return result
}

// log10 is exact for powers of ten, unlike math.Log10.
func log10(x float64) float64 {
	result := math.Log10(x)
	// 1e308 is the largest power of ten in a float64.
	if n := math.Round(result); math.Abs(n) <= 308 && power(10, n) == x {
		return n
	}
	return result
}
