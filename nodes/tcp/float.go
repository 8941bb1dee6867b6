package tcp

import (
	"math/big"
	"strings"
)

// INCRBYFLOAT reckons as Redis does on most machines: with the 64 bits of precision and the range of the processor's
// longest floating point number, and 17 digits behind the point.
const (
	floatPrecision = 64
	maxExponent    = 16384
	floatDigits    = 17
)

const (
	errNotFloat   replyError = "ERR value is not a valid float"
	errNotFinite  replyError = "ERR increment would produce NaN or Infinity"
	longestFloat             = 5 << 10 // digits
	floatAlphabet            = "0123456789+-.eE"
)

// parseFloat reads a number; infinity is one.
func parseFloat(text []byte) (*big.Float, error) {
	word := strings.ToLower(strings.TrimLeft(string(text[:min(len(text), 16)]), "+-"))
	if (word == "inf" || word == "infinity") && len(text)-len(word) <= 1 {
		return new(big.Float).SetInf(text[0] == '-'), nil
	}
	if strings.Trim(string(text), floatAlphabet) != "" || len(text) > longestFloat {
		return nil, errNotFloat
	}
	f, _, err := big.ParseFloat(string(text), 10, floatPrecision, big.ToNearestEven)
	if err != nil || f.IsInf() || f.MantExp(nil) > maxExponent {
		return nil, errNotFloat
	}
	return f, nil
}

// addFloat adds to the number that a value is; nil is 0.
func addFloat(value []byte, by *big.Float) ([]byte, error) {
	sum := new(big.Float).SetPrec(floatPrecision)
	if value != nil {
		number, err := parseFloat(value)
		if err != nil {
			return nil, err
		}
		sum.Set(number)
	}
	if sum.IsInf() || by.IsInf() || sum.Add(sum, by).MantExp(nil) > maxExponent {
		return nil, errNotFinite
	}
	text := sum.Text('f', floatDigits)
	text = strings.TrimRight(strings.TrimRight(text, "0"), ".")
	if text == "" || text == "-0" || text == "-" {
		text = "0"
	}
	return []byte(text), nil
}
