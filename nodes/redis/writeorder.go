package redis

import (
	"bytes"
	"slices"
)

// The plain writes of a pipeline, such as SETs, go to their owners at the same time, so other clients could see a later
// one first. In a short pipeline, a write therefore waits for the earlier writes of other keys, unless the
// [groupCommitter] commits them together.
//
// A long pipeline is taken for a bulk load, and keeps only the order of the writes to each key. Committing its writes
// together would take several times as long; see docs/performance.md.

// maxOrderedWrites is the most plain writes that a short pipeline has.
const maxOrderedWrites = 8

// isPlainWrite reports whether c is a data command that writes without a transaction.
func (s *session) isPlainWrite(c *call) bool {
	return c.err == nil && c.cmd.write && c.cmd.data != nil && !s.needsBarrier(c.cmd)
}

// isOrderedWrite reports whether c is a plain write of a pipeline that is short so far.
func (s *session) isOrderedWrite(c *call) bool {
	return s.plainWrites <= maxOrderedWrites && s.isPlainWrite(c)
}

// mightOvertake reports whether c is an ordered write that must wait for the commands that have been started.
func (s *session) mightOvertake(c *call) bool {
	return s.isOrderedWrite(c) && slices.ContainsFunc(s.calls, func(earlier call) bool {
		return s.isPlainWrite(&earlier) && !hasSameKeys(&earlier, c)
	})
}

func hasSameKeys(a, b *call) bool { return slices.EqualFunc(a.keys(), b.keys(), bytes.Equal) }
