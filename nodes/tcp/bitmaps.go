package tcp

import (
	"bytes"
	"strings"

	"dht/events"
	"dht/nodes/tcp/resp"
)

func bitmapCommands() []command {
	return []command{
		{name: "BITCOUNT", arity: -2, begin: get, reply: replyBitCount, keys: oneKey, since: "2.6.0",
			help: "key [start end [BYTE|BIT]]\nCount the bits that are set."},
		{name: "BITFIELD", arity: -2, barrier: true, reply: replyBitField, write: true, keys: oneKey, since: "3.2.0",
			help: "key [GET encoding offset|[OVERFLOW WRAP|SAT|FAIL] SET encoding offset value|" +
				"INCRBY encoding offset increment ...]\n" +
				"Read and write numbers of any size in a value."},
		{name: "BITFIELD_RO", arity: -2, barrier: true, reply: replyBitField, keys: oneKey, since: "6.0.0",
			help: "key [GET encoding offset ...]\nRead numbers of any size in a value."},
		{name: "BITOP", arity: -4, barrier: true, reply: replyBitOp, write: true, keys: restKeys, since: "2.6.0",
			help: "operation destkey key [key ...]\nStore what AND, OR, XOR or NOT makes of values."},
		{name: "BITPOS", arity: -3, begin: get, reply: replyBitPos, keys: oneKey, since: "2.8.7",
			help: "key bit [start [end [BYTE|BIT]]]\nReturn where the first bit stands that is 1, or 0."},
		{name: "GETBIT", arity: 3, begin: beginGetBit, reply: replyGetBit, keys: oneKey, since: "2.2.0",
			help: "key offset\nReturn one bit of a value."},
		{name: "SETBIT", arity: 4, barrier: true, reply: replySetBit, write: true, keys: oneKey, since: "2.2.0",
			help: "key offset value\nChange one bit of a value, and return what it was."},
	}
}

const (
	errBitOffset replyError = "ERR bit offset is not an integer or out of range"
	errBit       replyError = "ERR bit is not an integer or out of range"
	maxBits                 = 1 << 32 // of a value in Redis
)

func bitOffset(arg []byte) (int64, error) {
	n, err := integer(arg)
	if err != nil || n < 0 || n >= maxBits {
		return 0, errBitOffset
	}
	return n, nil
}

func beginGetBit(s *session, c *call) error {
	if _, err := bitOffset(c.args[2]); err != nil {
		return err
	}
	return get(s, c)
}

func replyGetBit(s *session, c *call) error {
	a, err := s.outcome(c.first)
	if err == nil {
		place, _ := bitOffset(c.args[2])
		s.out.Int(bitAt(found(a), place))
	}
	return err
}

// found is the value that a get found, nil where there is none.
func found(a events.Answer) []byte {
	if a.Status != events.StatusFound {
		return nil
	}
	return a.Value
}

func replySetBit(s *session, c *call) error {
	place, err := bitOffset(c.args[2])
	if err != nil {
		return err
	}
	bit, err := integer(c.args[3])
	if err != nil || bit&^1 != 0 {
		return errBit
	}
	was := int64(0)
	err = s.compareAndSwap(c.args[1], func(current []byte) (next []byte, err error) {
		was = bitAt(current, place)
		if next, err = grown(current, place>>3+1); err == nil {
			setBit(next, place, bit)
		}
		return next, err
	})
	if err == nil {
		s.out.Int(was)
	}
	return err
}

// bitRange reads [start [end [BYTE|BIT]]] as the first and the last place of a value that are meant; there is none
// where the first is behind the last.
func bitRange(value []byte, args [][]byte) (from, to int64, err error) {
	size, unit := int64(len(value)), int64(8)
	if len(args) > 3 {
		return 0, 0, errSyntax
	}
	if len(args) == 3 {
		switch {
		case resp.Is(args[2], "BIT"):
			size, unit = size*8, 1
		case !resp.Is(args[2], "BYTE"):
			return 0, 0, errSyntax
		}
	}
	ends := [2]int64{0, -1}
	for i := range min(len(args), 2) {
		if ends[i], err = integer(args[i]); err != nil {
			return 0, 0, err
		}
	}
	for i, end := range ends {
		if end < 0 {
			ends[i] = max(0, size+end)
		}
	}
	ends[1] = min(ends[1], size-1)
	if ends[0] > ends[1] {
		return 0, -1, nil
	}
	return ends[0] * unit, (ends[1]+1)*unit - 1, nil
}

func replyBitCount(s *session, c *call) error {
	a, err := s.outcome(c.first)
	switch {
	case err != nil:
		return err
	case a.Status != events.StatusFound:
		s.out.Int(0)
		return nil
	case len(c.args) == 3:
		return errSyntax
	}
	from, to, err := bitRange(a.Value, c.args[2:])
	if err != nil {
		return err
	}
	if len(c.args) > 3 { // before the value both may mean its first byte, but not in this order
		start, _ := integer(c.args[2])
		if end, _ := integer(c.args[3]); end < start && start < 0 {
			to = from - 1
		}
	}
	s.out.Int(onesBetween(a.Value, from, to))
	return nil
}

func replyBitPos(s *session, c *call) error {
	bit, err := integer(c.args[2])
	if err != nil {
		return err
	}
	if bit&^1 != 0 {
		return replyError("ERR The bit argument must be 1 or 0.")
	}
	a, err := s.outcome(c.first)
	switch {
	case err != nil:
		return err
	case a.Status != events.StatusFound: // zeros without end
		s.out.Int(-bit)
		return nil
	}
	from, to, err := bitRange(a.Value, c.args[3:])
	if err != nil {
		return err
	}
	place := firstBetween(a.Value, bit, from, to)
	if place < 0 && bit == 0 && len(c.args) < 5 && from <= to { // zeros follow the value
		place = int64(len(a.Value)) * 8
	}
	s.out.Int(place)
	return nil
}

func replyBitOp(s *session, c *call) error {
	operation, sources := strings.ToUpper(string(c.args[1])), c.args[3:]
	switch operation {
	case "AND", "OR", "XOR":
	case "NOT":
		if len(sources) != 1 {
			return replyError("ERR BITOP NOT must be called with a single source key.")
		}
	default:
		return errSyntax
	}
	defer s.reset()
	var result []byte
	for i, key := range sources { // one value at a time is held beside the result
		s.reset()
		a, err := s.one(events.OpGet, events.Request{Key: key})
		switch {
		case err != nil:
			return err
		case i == 0 && operation != "NOT":
			result = bytes.Clone(found(a))
		default:
			result = combine(operation, result, found(a))
		}
	}
	r, op := events.Request{Key: c.args[2], Value: result}, events.OpPut
	if len(result) == 0 {
		op = events.OpDelete
	}
	_, err := s.one(op, r)
	if err == nil {
		s.out.Int(int64(len(result)))
	}
	return err
}
