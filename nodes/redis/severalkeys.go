package redis

import (
	"errors"

	"dht/events"
	"dht/nodes/redis/command"
)

// Commands such as MGET, MSET and DEL submit one request for each key, and the cluster executes those independently.
// This file runs such a command in a transaction, so that no client sees half of it, and it sees no half of another.

// needsTransaction reports whether the command would otherwise handle several keys independently.
func (c *handler) needsTransaction() bool {
	return c.data != nil && (c.data.PerKey || c.name == "LCS")
}

// atomicVariant returns a handler that runs the command in a transaction.
func (c *handler) atomicVariant() *handler {
	atomic := *c
	atomic.barrier = true
	atomic.begin = nil
	atomic.reply = func(s *session, call *call) error {
		if err := s.executeAtomically(call); !needsSeparateKeys(call, err) {
			return err
		}
		call.cmd = c.sliced()
		return s.execute(call)
	}
	return &atomic
}

// isAtomic reports whether c is executed by its [handler.atomicVariant].
func (s *session) isAtomic(c *call) bool {
	// At level one, the client wants an answer without a quorum.
	if c.cmd.atomic == nil || len(c.Args) <= 2 || s.env.Level == events.LevelOne || !s.server.txns.HasIntents() {
		return false
	}

	keys := c.keys()
	if !c.cmd.write {
		return true
	}
	// An invalid command is refused without reading any key.
	return len(keys) > 1 && c.cmd.data.CheckEntries(c.Args) == nil
}

// executeAtomically is like [executor.execute], in a transaction on the keys of c.
func (x *executor) executeAtomically(c *call) error {
	return x.atomically(*c, c.keys(), func() error { return x.execute(c) })
}

// needsSeparateKeys reports whether the transaction for c has failed without effect, and [handler.sliced] must take
// over:
//
//   - A client must be able to delete a damaged value, and to free a full disk, where no key can be locked.
//   - A read may be too large to hold in memory. It then fails instead if its keys change meanwhile.
func needsSeparateKeys(c *call, err error) bool {
	switch {
	case c.cmd.keys != command.AllKeys:
		return false
	case c.cmd.write:
		return errors.Is(err, events.ErrCorrupt) || errors.Is(err, events.ErrReadOnly)
	}
	return errors.Is(err, events.ErrTooLarge)
}
