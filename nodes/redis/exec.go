package redis

import (
	"bytes"
	"errors"
	"slices"
	"strconv"

	"dht/events"
	"dht/nodes/redis/command"
	"dht/nodes/tcp/resp"
	"dht/nodes/txn"
)

// execution runs the commands of a transaction in the stages that [execution.plan] forms, and collects their replies.
type execution struct {
	session *session
	calls   []call
	isPiece []bool   // by call: it is one key of a command whose keys have several owners
	results []result // by call
	watched []txn.Watch
	size    int // of the replies and messages that are kept

	hasListings bool // the steps must record their flips

	executed bool  // something may have had an effect
	changed  bool  // a watched key has changed
	err      error // why a step failed; nothing is executed after it
}

// result is what one command of a transaction has produced.
type result struct {
	reply    []byte
	messages []txn.Hook // sent after the last write
	flips    []flip     // for the listings before it
}

const errSkipped command.Error = "ERR not executed: another part of the transaction has failed"

// executeAll replies to all commands of a transaction, or returns why none was executed.
func executeAll(s *session, calls []call, watched []txn.Watch) error {
	e := &execution{session: s, watched: watched}
	database := selectDatabases(s, calls)
	counts := e.spread(calls)
	if err := e.run(e.resolveKnown(), true); err != nil {
		return err
	}
	switch {
	case e.err != nil && (!e.executed || e.changed):
		return e.err
	case e.changed:
		s.out.NullArray()
		return nil
	}
	s.database = database
	s.out.Array(len(calls))
	for i, rest := 0, e.results; i < len(calls); i, rest = i+1, rest[counts[i]:] {
		txn.RunHooks(rest[0].messages)
		writeMerged(&s.out, &calls[i], rest[:counts[i]])
	}
	return nil
}

// selectDatabases decides the SELECTs of a transaction ahead, because steps are repeated and reordered. It sets the
// errors of the calls, and returns the database that is selected after the last one.
func selectDatabases(s *session, calls []call) int64 {
	defer func(before int64) { s.database = before }(s.database)
	for i := range calls {
		switch c := &calls[i]; {
		case c.cmd.name == "SELECT":
			c.err = beginSelect(s, c)
		case s.database != 0 && c.cmd.keyspace:
			c.err = errOtherDatabase
		}
	}
	return s.database
}

// resolveKnown replies to the calls whose outcome is known already, and returns the indices of the others.
func (e *execution) resolveKnown() (indices []int) {
	e.results = make([]result, len(e.calls))
	for i := range e.calls {
		switch c := &e.calls[i]; {
		case c.err != nil:
			e.fail(c.err, i)
		case c.cmd.name == "SELECT":
			e.results[i].reply = []byte("+OK\r\n")
		default:
			indices = append(indices, i)
		}
	}
	return indices
}

// run executes some calls, see [execution.plan]. After an error it has executed none.
func (e *execution) run(indices []int, join bool) error {
	stages := e.plan(indices, join)
	if isSplit(stages) {
		if len(e.watched) > 0 {
			return e.session.server.splitError(errWatchSplit)
		}
		if err := e.checkOwners(indices); err != nil {
			return err
		}
	}
	for _, st := range stages {
		e.runStandalone(st.before...)
		e.preloadScripts(st)
		for _, p := range st.parts {
			e.commit(p)
		}
		if e.changed {
			return nil
		}
		e.runListings(st.listings, st.parts)
		e.runStandalone(st.after...)
		e.runStandalone(st.barrier...)
	}
	return nil
}

// preloadScripts loads the scripts of each SCRIPT LOAD that is put off, which an EVALSHA in the steps may need.
func (e *execution) preloadScripts(st *stage) {
	for _, i := range st.after {
		if c := &e.calls[i]; c.cmd.name == "SCRIPT|LOAD" {
			_, _ = e.session.capture(e.session.out.Empty(), func() error { return c.cmd.reply(e.session, c) })
		}
	}
}

// commit executes the calls of a part as one step. If that is too large only because it joins commands across owners,
// they are planned again without joining: no key has been locked or written by then.
func (e *execution) commit(p *part) {
	if e.err != nil {
		e.fail(errSkipped, p.calls...)
		return
	}
	p.Watches = e.watched
	_, err := e.session.transact(&p.Txn, func() error { return e.runPart(p) })
	e.changed = p.Changed
	if err == nil {
		e.executed, e.size = true, e.size+p.size
		return
	}
	if p.joined && errors.Is(err, events.ErrTooLarge) && len(e.watched) == 0 {
		e.fail(errSkipped, p.calls...) // drops the results of the attempt
		if err = e.run(p.calls, false); err == nil {
			return
		}
	}
	e.err = err
	e.fail(err, p.calls...)
}

// runPart replies to the calls of a part one after the other. It is called once for each attempt.
func (e *execution) runPart(p *part) error {
	s, t := e.session, e.session.env.View()
	messages := 0
	for _, i := range p.calls {
		begun, existed := len(s.out.Buf), existence(t, &e.calls[i], e.hasListings)
		e.reply(i)
		if err := t.Err(); err != nil {
			return err
		}
		e.results[i] = result{reply: s.out.Buf[begun:], messages: t.DetachHooks(), flips: flipped(t, existed)}
		for _, m := range e.results[i].messages {
			messages += m.Size
		}
		p.size = len(s.out.Buf) + messages
		if e.size+p.size > maxReplyBytes {
			return errRepliesTooLarge
		}
	}
	return nil
}

// runStandalone executes calls outside any step.
func (e *execution) runStandalone(indices ...int) {
	if e.err != nil {
		e.fail(errSkipped, indices...)
		return
	}
	for _, i := range indices {
		reply, err := e.session.capture(e.session.out.Empty(), func() error { e.reply(i); return nil })
		if e.executed = true; err != nil || e.size+len(reply) > maxReplyBytes {
			e.fail(errRepliesTooLarge, i)
			continue
		}
		e.size, e.results[i].reply = e.size+len(reply), reply
	}
}

// fail makes err the result of some calls.
func (e *execution) fail(err error, indices ...int) {
	out := e.session.out.Empty()
	out.Error(command.ErrorText(err))
	for _, i := range indices {
		e.results[i] = result{reply: out.Buf}
	}
}

// reply executes one call.
func (e *execution) reply(i int) {
	c := e.calls[i] // it may be done again
	if e.session.env.View() == nil && len(c.Args) > command.MaxArgs {
		c.cmd = c.cmd.sliced()
	}
	if err := e.session.execute(&c); err != nil {
		e.session.out.Error(command.ErrorText(err))
	}
}

// spread takes the calls of a transaction, and returns how many pieces it has made of each. At one copy MGET, MSET, DEL
// and the like become one command for each key if the keys have several owners, so that each owner still has one step.
func (e *execution) spread(calls []call) (counts []int) {
	server := e.session.server
	for i := range calls {
		pieces := calls[i : i+1]
		if c := &calls[i]; c.isSpreadable() && server.node.Map().Copies() == 1 && !server.txns.SameOwners(c.keys()) {
			pieces = c.pieces()
		}
		e.calls, counts = append(e.calls, pieces...), append(counts, len(pieces))
		for range pieces {
			e.isPiece = append(e.isPiece, len(pieces) > 1)
		}
	}
	return counts
}

// isSpreadable reports whether the command treats each of its keys by itself.
func (c *call) isSpreadable() bool {
	return c.err == nil && (c.cmd.keys == command.AllKeys || c.cmd.name == "MSET")
}

// pieces returns the command once for each of its keys, or once with an error if any key or value is invalid.
func (c *call) pieces() (pieces []call) {
	_, _, width := c.cmd.keys.Span()
	if len(c.Args[1:])%width != 0 {
		return []call{newCall(c.cmd, c.Args, command.WrongArity(c.cmd.name))}
	}
	if err := command.CheckEntries(c.Args[1:], width); err != nil {
		return []call{newCall(c.cmd, c.Args, err)}
	}
	for entry := range slices.Chunk(c.Args[1:], width) {
		pieces = append(pieces, newCall(c.cmd, slices.Concat(c.Args[:1], entry), nil))
	}
	return pieces
}

// writeMerged writes the reply to a command from those to its pieces. The first error stands for all.
func writeMerged(out *resp.Writer, c *call, pieces []result) {
	failed := slices.IndexFunc(pieces, func(r result) bool { return r.reply[0] == '-' })
	switch {
	case failed >= 0 || len(pieces) == 1 || c.cmd.name == "MSET":
		out.Buf = append(out.Buf, pieces[max(failed, 0)].reply...)
	case c.cmd.name == "MGET":
		out.Array(len(pieces))
		for _, r := range pieces {
			out.Buf = append(out.Buf, bytes.TrimPrefix(r.reply, []byte("*1\r\n"))...)
		}
	default:
		sum := int64(0)
		for _, r := range pieces {
			n, _ := strconv.ParseInt(string(bytes.Trim(r.reply, ":\r\n")), 10, 64)
			sum += n
		}
		out.Int(sum)
	}
}
