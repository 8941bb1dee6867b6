package lua

import (
	"fmt"
	"math"
	"math/bits"
	"strings"

	glua "github.com/yuin/gopher-lua"
)

// openMath returns the name and the members of the library math.
func (m *machine) openMath() (string, map[string]glua.LValue) {
	const radiansPerDegree = math.Pi / 180
	functions := map[string]glua.LGFunction{
		"random": m.rand, "randomseed": m.seed, "frexp": frexp, "modf": modf,
		"max": extreme(func(a, b float64) bool { return a > b }), "min": extreme(func(a, b float64) bool { return a < b }),
	}

	for name, f := range map[string]func(float64) float64{
		"abs": math.Abs, "acos": math.Acos, "asin": math.Asin, "atan": math.Atan, "ceil": math.Ceil, "cos": math.Cos,
		"cosh": math.Cosh, "exp": math.Exp, "floor": math.Floor, "log": math.Log, "log10": log10, "sin": math.Sin,
		"sinh": math.Sinh, "sqrt": math.Sqrt, "tan": math.Tan, "tanh": math.Tanh,
		"deg": func(x float64) float64 { return x / radiansPerDegree },
		"rad": func(x float64) float64 { return x * radiansPerDegree },
	} {
		functions[name] = func(l *glua.LState) int { return pushNumbers(l, f(checkNumber(l, 1))) }
	}

	for name, f := range map[string]func(a, b float64) float64{
		"atan2": math.Atan2, "fmod": math.Mod, "mod": math.Mod, "pow": power,
		"ldexp": func(a, b float64) float64 { return math.Ldexp(a, int(b)) },
	} {
		functions[name] = func(l *glua.LState) int { return pushNumbers(l, f(checkNumber(l, 1), checkNumber(l, 2))) }
	}

	all := m.library(functions)
	all["huge"] = glua.LNumber(math.Inf(1))
	all["pi"] = glua.LNumber(math.Pi)
	return "math", all
}

func pushNumbers(l *glua.LState, numbers ...float64) int {
	for _, n := range numbers {
		l.Push(glua.LNumber(n))
	}
	return len(numbers)
}

func frexp(l *glua.LState) int {
	fraction, exponent := math.Frexp(checkNumber(l, 1))
	return pushNumbers(l, fraction, float64(exponent))
}

func modf(l *glua.LState) int {
	whole, fraction := math.Modf(checkNumber(l, 1))
	// Go returns NaN as the fraction of an infinity, and C returns 0.
	if math.IsInf(whole, 0) {
		fraction = 0
	}
	return pushNumbers(l, whole, fraction)
}

// extreme returns a function that selects the argument which beats all others.
func extreme(beats func(a, b float64) bool) glua.LGFunction {
	return func(l *glua.LState) int {
		best := checkNumber(l, 1)
		for i := 2; i <= l.GetTop(); i++ {
			if n := checkNumber(l, i); beats(n, best) {
				best = n
			}
		}
		return pushNumbers(l, best)
	}
}

// nextRandom returns the next number of Redis's generator, which is below 2^31. The seed determines the sequence. The
// constants here and in seed are those of lrand48 and srand48 in POSIX.
func (m *machine) nextRandom() float64 {
	m.random = (m.random*0x5DEECE66D + 0xB) & (1<<48 - 1)
	return float64(m.random >> 17)
}

func (m *machine) seed(l *glua.LState) int {
	m.random = uint64(uint32(int64(checkNumber(l, 1))))<<16 | 0x330E
	return 0
}

// rand implements math.random.
func (m *machine) rand(l *glua.LState) int {
	// Scale to [0, 1) as Redis does, so that the same seed gives the same numbers.
	r := math.Mod(m.nextRandom(), 1<<31-1) / (1<<31 - 1)
	from := 1
	to := 0
	switch l.GetTop() {
	case 0:
		l.Push(glua.LNumber(r))
		return 1
	case 1:
		to = checkInt(l, 1)
	case 2:
		from = checkInt(l, 1)
		to = checkInt(l, 2)
	default:
		l.RaiseError("wrong number of arguments")
	}

	if from > to {
		l.ArgError(l.GetTop(), "interval is empty")
	}
	return pushNumbers(l, math.Floor(r*(float64(to)-float64(from)+1))+float64(from))
}

// openBit returns the library bit (LuaBitOp), whose operations work on signed 32-bit integers.
func (m *machine) openBit() (string, map[string]glua.LValue) {
	// fold combines any number of arguments with f.
	fold := func(f func(a, b int32) int32) glua.LGFunction {
		return func(l *glua.LState) int {
			n := checkBits(l, 1)
			for i := 2; i <= l.GetTop(); i++ {
				n = f(n, checkBits(l, i))
			}
			l.Push(glua.LNumber(n))
			return 1
		}
	}

	// shift uses only the lowest five bits of the count.
	shift := func(f func(a int32, by int) int32) glua.LGFunction {
		return func(l *glua.LState) int {
			l.Push(glua.LNumber(f(checkBits(l, 1), int(checkBits(l, 2)&31))))
			return 1
		}
	}

	return "bit", m.library(map[string]glua.LGFunction{
		"tobit":   fold(func(a, _ int32) int32 { return a }),
		"band":    fold(func(a, b int32) int32 { return a & b }),
		"bor":     fold(func(a, b int32) int32 { return a | b }),
		"bxor":    fold(func(a, b int32) int32 { return a ^ b }),
		"bnot":    unaryBitOp(func(a int32) int32 { return ^a }),
		"bswap":   unaryBitOp(func(a int32) int32 { return int32(bits.ReverseBytes32(uint32(a))) }),
		"lshift":  shift(func(a int32, by int) int32 { return a << by }),
		"rshift":  shift(func(a int32, by int) int32 { return int32(uint32(a) >> by) }),
		"arshift": shift(func(a int32, by int) int32 { return a >> by }),
		"rol":     shift(func(a int32, by int) int32 { return int32(bits.RotateLeft32(uint32(a), by)) }),
		"ror":     shift(func(a int32, by int) int32 { return int32(bits.RotateLeft32(uint32(a), -by)) }),
		"tohex":   toHex,
	})
}

func unaryBitOp(f func(int32) int32) glua.LGFunction {
	return func(l *glua.LState) int {
		l.Push(glua.LNumber(f(checkBits(l, 1))))
		return 1
	}
}

// checkBits returns argument n modulo 2^32.
func checkBits(l *glua.LState, n int) int32 {
	return int32(uint32(int64(math.Mod(math.RoundToEven(checkNumber(l, n)), 1<<32))))
}

// toHex implements bit.tohex(x, n), which returns the last n of the 8 hexadecimal digits of x. n defaults to 8, and a
// negative n selects upper case.
func toHex(l *glua.LState) int {
	hex := fmt.Sprintf("%08x", uint32(checkBits(l, 1)))
	digits := int64(len(hex))
	if l.GetTop() > 1 {
		digits = int64(checkBits(l, 2))
	}
	if digits < 0 {
		digits = -digits
		hex = strings.ToUpper(hex)
	}
	l.Push(glua.LString(hex[8-min(digits, 8):]))
	return 1
}
