package tcp

import (
	"bytes"
	"slices"
	"strconv"
)

// spread takes the calls of a transaction, and returns how many pieces it has made of each. At one copy MGET, MSET, DEL
// and the like become one command for each key if the keys have several owners, so that each owner still has one step.
func (e *execution) spread(calls []call) (counts []int) {
	server := e.session.server
	for i := range calls {
		pieces := calls[i : i+1]
		if c := &calls[i]; c.isSpreadable() && server.node.Map().Copies() == 1 && !server.sameOwners(c.keys()) {
			pieces = c.pieces()
		}
		e.calls, counts = append(e.calls, pieces...), append(counts, len(pieces))
		for range pieces {
			e.pieces = append(e.pieces, len(pieces) > 1)
		}
	}
	return counts
}

// isSpreadable reports whether the command treats each of its keys by itself.
func (c *call) isSpreadable() bool {
	return c.err == nil && (c.cmd.keys == allKeys || c.cmd.name == "MSET")
}

// pieces returns the command once for each of its keys, or once with an error if any key or value is invalid.
func (c *call) pieces() (pieces []call) {
	_, _, width := c.cmd.keys.span()
	if len(c.args[1:])%width != 0 {
		return []call{{cmd: c.cmd, args: c.args, err: wrongNumber(c.cmd.name)}}
	}
	if err := checkEntries(c.args[1:], width); err != nil {
		return []call{{cmd: c.cmd, args: c.args, err: err}}
	}
	for entry := range slices.Chunk(c.args[1:], width) {
		pieces = append(pieces, call{cmd: c.cmd, args: slices.Concat(c.args[:1], entry)})
	}
	return pieces
}

// replyMerged writes the reply to a command from those to its pieces. The first error stands for all.
func (s *session) replyMerged(c *call, pieces []result) {
	failed := slices.IndexFunc(pieces, func(r result) bool { return r.reply[0] == '-' })
	switch {
	case failed >= 0 || len(pieces) == 1 || c.cmd.name == "MSET":
		s.out.Buf = append(s.out.Buf, pieces[max(failed, 0)].reply...)
	case c.cmd.name == "MGET":
		s.out.Array(len(pieces))
		for _, r := range pieces {
			s.out.Buf = append(s.out.Buf, bytes.TrimPrefix(r.reply, []byte("*1\r\n"))...)
		}
	default:
		sum := int64(0)
		for _, r := range pieces {
			n, _ := strconv.ParseInt(string(bytes.Trim(r.reply, ":\r\n")), 10, 64)
			sum += n
		}
		s.out.Int(sum)
	}
}
