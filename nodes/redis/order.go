package redis

import (
	"bytes"
	"slices"

	"dht/events"
)

// The commands of a connection take effect in their order. The plain commands of a pipeline, such as GETs and SETs,
// would go to their owners at the same time, so a later one could take effect first. Each therefore waits for the
// earlier commands on other keys, unless the [groupCommitter] runs them together. The batch orders those on one key.

// isOrdered reports whether c is a plain command that must keep its place. At level one, the client has chosen speed
// over any order between keys.
func (s *session) isOrdered(c *call) bool {
	return c.err == nil && c.cmd.data != nil && !s.needsBarrier(c.cmd) && s.env.Level != events.LevelOne
}

// mightOvertake reports whether c must wait for the commands that have been started.
func (s *session) mightOvertake(c *call) bool {
	if !s.isOrdered(c) {
		return false
	}

	// All ordered commands that have been started have the same keys, so the last one stands for all.
	for i := range slices.Backward(s.calls) {
		if last := &s.calls[i]; s.isOrdered(last) {
			return !hasSameKeys(last, c)
		}
	}
	return false
}

func hasSameKeys(a, b *call) bool { return slices.EqualFunc(a.keys(), b.keys(), bytes.Equal) }
