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
	return c.data != nil && (c.data.Combine != command.CombineNone || c.name == "LCS")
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
	return len(keys) > 1 && c.cmd.data.CheckEntries(c.Args) == nil && s.server.txns.CanCommit(keys)
}

// executeAtomically is like [executor.execute], in a transaction on the keys of c.
func (x *executor) executeAtomically(c *call) error {
	return x.atomically(*c, c.keys(), func() error { return x.execute(c) })
}

// needsSeparateKeys reports whether the transaction for c has failed without effect, for a reason that does not stop a
// request for one key. A client must be able to replace a damaged value, and to free a full disk, where no key can be
// locked.
func needsSeparateKeys(c *call, err error) bool {
	isDelete := c.cmd.write && c.cmd.keys == command.AllKeys
	return errors.Is(err, events.ErrTooLarge) || errors.Is(err, events.ErrCorrupt) ||
		isDelete && errors.Is(err, events.ErrReadOnly)
}
