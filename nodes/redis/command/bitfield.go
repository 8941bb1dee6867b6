package command

import (
	"bytes"
	"math"
	"strings"

	"dht/events"
	"dht/nodes/tcp/resp"
)

// fieldOp is one subcommand of BITFIELD.
type fieldOp struct {
	name     string // GET, SET or INCRBY
	encoding encoding
	offset   int64
	operand  int64
	overflow string // WRAP, SAT or FAIL
}

const errEncoding Error = "ERR Invalid bitfield type. Use something like i16 u8. " +
	"Note that u64 is not supported but i64 is."

// replyBitField implements BITFIELD and BITFIELD_RO.
func replyBitField(env *Env, c *Call) error {
	ops, err := parseFieldOps(c.Args[2:], c.Command.Name == "BITFIELD_RO")
	if err != nil {
		return err
	}

	results := make([]*int64, len(ops))

	// size is the length that the value needs for the writes. It stays 0 if there are none.
	size := int64(0)
	for _, op := range ops {
		if op.name != "GET" {
			size = max(size, (op.offset+int64(op.encoding.bits)+7)/8)
		}
	}

	change := func(current []byte) (next []byte, err error) {
		if next, err = padded(current, size); err != nil {
			return nil, err
		}
		for i, op := range ops {
			results[i] = op.apply(next)
		}
		return next, nil
	}

	if size > 0 {
		return env.modify(c, change, func() { writeFields(env.Out, results) })
	}

	// Reads need no transaction, so read the value and call change directly. change fills results, and the copy of the
	// value that it returns is not needed. Reset releases the answer once the reply is written.
	defer env.Keyspace.Reset()
	a, err := env.do(events.OpGet, events.Request{Key: c.Args[1]})
	if err == nil {
		_, err = change(valueOrNil(a))
	}
	if err == nil {
		writeFields(env.Out, results)
	}
	return err
}

func writeFields(out *resp.Writer, results []*int64) {
	out.Array(len(results))
	for _, result := range results {
		if result == nil {
			out.Null()
			continue
		}
		out.Int(*result)
	}
}

// apply executes op on value and returns its result, or nil on overflow with OVERFLOW FAIL.
func (op *fieldOp) apply(value []byte) *int64 {
	old := op.encoding.get(value, op.offset)
	if op.name == "GET" {
		return &old
	}

	// add applies the overflow mode to the sum: WRAP wraps around, SAT stops at the limit, and FAIL reports !ok.
	next, ok := op.encoding.add(old, op.operand, op.overflow)
	// A SET overflows if the operand itself does not fit.
	if op.name == "SET" {
		next, ok = op.encoding.add(op.operand, 0, op.overflow)
		if op.operand < 0 && !op.encoding.signed && op.overflow == "SAT" {
			next, _ = op.encoding.add(math.MaxInt64, 0, "SAT") // Redis treats it as a very large number
		}
	}

	if !ok {
		return nil
	}
	op.encoding.set(value, op.offset, next)
	if op.name == "SET" {
		return &old
	}
	return &next
}

// parseFieldOps parses the subcommands. OVERFLOW is not among the results: it sets the mode of those that follow.
func parseFieldOps(args [][]byte, readOnly bool) (ops []fieldOp, err error) {
	overflow := "WRAP"
	for len(args) > 0 {
		op := fieldOp{name: strings.ToUpper(string(args[0])), overflow: overflow}
		arity := map[string]int{"OVERFLOW": 2, "GET": 3, "SET": 4, "INCRBY": 4}[op.name]
		if arity == 0 || len(args) < arity {
			return nil, ErrSyntax
		}

		if op.name == "OVERFLOW" {
			overflow = strings.ToUpper(string(args[1]))
			if overflow != "WRAP" && overflow != "SAT" && overflow != "FAIL" {
				return nil, Error("ERR Invalid OVERFLOW type specified")
			}
			args = args[2:]
			continue
		}

		op.encoding, err = parseEncoding(args[1])
		if err == nil {
			op.offset, err = op.encoding.parseOffset(args[2])
		}
		if err == nil && arity == 4 {
			op.operand, err = ParseInt(args[3])
		}
		if err != nil {
			return nil, err
		}

		if readOnly && op.name != "GET" {
			return nil, Error("ERR BITFIELD_RO only supports the GET subcommand")
		}
		ops = append(ops, op)
		args = args[arity:]
	}
	return ops, nil
}

// parseEncoding parses a type such as u8 or i16.
func parseEncoding(arg []byte) (e encoding, err error) {
	if len(arg) < 2 {
		return e, errEncoding
	}
	if arg[0] != 'i' && arg[0] != 'u' {
		return e, errEncoding
	}

	n, err := ParseInt(arg[1:])
	e.signed = arg[0] == 'i'
	// A field is returned as an int64, which cannot hold an unsigned number of 64 bits.
	maxWidth := int64(63)
	if e.signed {
		maxWidth = 64
	}
	if err != nil || n < 1 || n > maxWidth {
		return e, errEncoding
	}
	e.bits = int(n)
	return e, nil
}

// parseOffset parses a bit offset. With a # prefix it counts in fields of this width.
func (e encoding) parseOffset(arg []byte) (int64, error) {
	text, inFields := bytes.CutPrefix(arg, []byte("#"))
	n, err := ParseInt(text)
	// maxBits is the size limit of a value in Redis, in bits. An n of maxBits or more is refused below. It is not
	// multiplied, because the product could overflow.
	if inFields && n < maxBits {
		n *= int64(e.bits)
	}
	if err != nil || n < 0 || n >= maxBits {
		return 0, errBitOffset
	}
	return n, nil
}
