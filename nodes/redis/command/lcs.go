package command

import (
	"fmt"
	"slices"
	"strings"

	"dht/events"
)

// maxLCSCells bounds the memory and time of LCS, which are proportional to the product of the values' lengths.
const maxLCSCells = 16 << 20

// match is a substring common to two values, given by its first and last offset in each.
type match struct{ from, to [2]int }

// longestCommonSubsequence returns the LCS of a and b, and its contiguous parts in reverse order.
func longestCommonSubsequence(a, b []byte) (seq []byte, parts []match) {
	// Fill the usual table of dynamic programming, row by row. lengths[i*width+j] is the length of the LCS of a[:i] and
	// b[:j], so at-width is the cell above at, and at-1 is the cell to its left.
	width := len(b) + 1
	lengths := make([]uint32, (len(a)+1)*width)
	for i := range a {
		for j := range b {
			at := (i+1)*width + j + 1
			if a[i] == b[j] {
				lengths[at] = lengths[at-width-1] + 1
			} else {
				lengths[at] = max(lengths[at-width], lengths[at-1])
			}
		}
	}

	// Walk back from the end. A common byte extends the current part if it is adjacent to it in both values.
	i := len(a)
	j := len(b)
	for i > 0 && j > 0 {
		switch {
		case a[i-1] == b[j-1]:
			i--
			j--
			seq = append(seq, a[i])
			if last := len(parts) - 1; last >= 0 && parts[last].from == [2]int{i + 1, j + 1} {
				parts[last].from = [2]int{i, j}
			} else {
				parts = append(parts, match{[2]int{i, j}, [2]int{i, j}})
			}
		case lengths[(i-1)*width+j] > lengths[i*width+j-1]:
			i--
		default:
			j--
		}
	}
	slices.Reverse(seq)
	return seq, parts
}

type lcsOptions struct {
	length, index, withLength bool
	minMatchLen               int64
}

func parseLCS(args [][]byte) (o lcsOptions, err error) {
	for i := 0; i < len(args); i++ {
		switch word := strings.ToUpper(string(args[i])); {
		case word == "LEN":
			o.length = true
		case word == "IDX":
			o.index = true
		case word == "WITHMATCHLEN":
			o.withLength = true
		case word == "MINMATCHLEN" && i+1 < len(args):
			i++
			o.minMatchLen, err = ParseInt(args[i])
			if err != nil {
				return o, err
			}
		default:
			return o, ErrSyntax
		}
	}
	if o.length && o.index {
		return o, Error("ERR If you want both the length and indexes, please just use IDX.")
	}
	return o, nil
}

func replyLCS(env *Env, c *Call) error {
	o, err := parseLCS(c.Args[3:])
	if err != nil {
		return err
	}

	answers, err := env.outcomes(c)
	if err != nil {
		return err
	}

	a := valueOrNil(answers[0])
	b := valueOrNil(answers[1])
	if int64(len(a)+1)*int64(len(b)+1) > maxLCSCells { // the product can overflow a 32-bit int
		return Error("ERR Insufficient memory, transient memory for LCS exceeds proto-max-bulk-len")
	}

	// The table can take 64 MiB, so only a few clients may have one at a time.
	release, ok := env.Executor.AcquireLarge()
	if !ok {
		return fmt.Errorf("%w: other clients are comparing long values; nothing was done", events.ErrBusy)
	}
	defer release()

	seq, parts := longestCommonSubsequence(a, b)
	switch {
	case o.length:
		env.Out.Int(int64(len(seq)))
	case o.index:
		env.writeMatches(o, parts, len(seq))
	default:
		env.Out.Bulk(seq)
	}
	return nil
}

// writeMatches writes the reply to LCS with IDX.
func (env *Env) writeMatches(o lcsOptions, parts []match, length int) {
	size := func(m match) int64 { return int64(m.to[0] - m.from[0] + 1) }
	parts = slices.DeleteFunc(parts, func(m match) bool { return size(m) < o.minMatchLen })

	env.Out.Map(2)
	env.Out.Text("matches")
	env.Out.Array(len(parts))
	for _, m := range parts {
		if o.withLength {
			env.Out.Array(3)
		} else {
			env.Out.Array(2)
		}
		for i := range m.from {
			env.Out.Array(2)
			env.Out.Int(int64(m.from[i]))
			env.Out.Int(int64(m.to[i]))
		}
		if o.withLength {
			env.Out.Int(size(m))
		}
	}
	env.Out.Text("len")
	env.Out.Int(int64(length))
}
