package redis

import (
	"bytes"
	"slices"
	"strconv"

	"dht/nodes/redis/command"
	"dht/nodes/tcp/resp"
)

// A MULTI that is too large for a two-phase commit is split by owner. At one copy, a command such as MGET, MSET or DEL
// on keys with different owners is therefore cut into pieces: the same command once for each key. Each piece joins the
// other commands for its owner, so that each owner still commits once. See exec.go for the other steps.

// splitByKey fills e.calls, and returns the number of pieces of each call. That is 1 for a call that stays whole.
func (e *execution) splitByKey(calls []call) (counts []int) {
	server := e.executor.server
	for i := range calls {
		c := &calls[i]
		pieces := calls[i : i+1]
		if c.isSplittable() && server.node.Map().Copies() == 1 && !server.txns.SameOwners(c.keys()) {
			pieces = c.pieces()
		}

		e.calls = append(e.calls, pieces...)
		counts = append(counts, len(pieces))
		for range pieces {
			e.isPiece = append(e.isPiece, len(pieces) > 1)
		}
	}
	return counts
}

// isSplittable reports whether the command handles each of its keys independently.
func (c *call) isSplittable() bool {
	return c.err == nil && c.cmd.data != nil && c.cmd.data.Combine != command.CombineNone
}

// pieces returns the command once for each of its keys. If any key or value is invalid, it returns the whole command
// with an error instead, so that no key is changed.
func (c *call) pieces() (pieces []call) {
	if err := c.cmd.data.CheckEntries(c.Args); err != nil {
		return []call{newCall(c.cmd, c.Args, err)}
	}

	// width is the number of arguments for each key: 2 for MSET, and otherwise 1.
	_, _, width := c.cmd.keys.Span()
	for entry := range slices.Chunk(c.Args[1:], width) {
		pieces = append(pieces, newCall(c.cmd, slices.Concat(c.Args[:1], entry), nil))
	}
	return pieces
}

// writePieces combines the replies to the pieces of a command. If any piece failed, it writes the first error.
func writePieces(out *resp.Writer, c *call, pieces []result) {
	// An error reply begins with "-". The first case below copies a single reply. That is the first error, if there is
	// one. Otherwise it is the reply of the first piece, which is the only reply or equal to all others, like the OK of
	// MSET.
	failed := slices.IndexFunc(pieces, func(r result) bool { return r.reply[0] == '-' })
	switch {
	case failed >= 0 || len(pieces) == 1 || c.cmd.data.Combine == command.CombineFirst:
		out.Buf = append(out.Buf, pieces[max(failed, 0)].reply...)
	case c.cmd.data.Combine == command.CombineArray:
		// Each piece has replied with an array of one element.
		out.Array(len(pieces))
		for _, r := range pieces {
			out.Buf = append(out.Buf, bytes.TrimPrefix(r.reply, []byte("*1\r\n"))...)
		}
	default:
		// Each piece has replied with an integer.
		sum := int64(0)
		for _, r := range pieces {
			n, _ := strconv.ParseInt(string(bytes.Trim(r.reply, ":\r\n")), 10, 64)
			sum += n
		}
		out.Int(sum)
	}
}
