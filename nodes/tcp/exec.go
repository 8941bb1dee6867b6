package tcp

import (
	"errors"

	"dht/events"
)

// execution runs the commands of a transaction in the stages that [execution.plan] forms, and collects their replies.
type execution struct {
	session *session
	calls   []call
	pieces  []bool   // by call: it is one key of a command whose keys have several owners
	results []result // by call
	watched []watched
	size    int // of the replies and messages that are kept

	hasListings bool // the steps must record their flips

	executed bool  // something may have had an effect
	changed  bool  // a watched key has changed
	err      error // why a step failed; nothing is executed after it
}

// result is what one command of a transaction has produced.
type result struct {
	reply    []byte
	messages []published // sent after the last write
	flips    []flip      // for the listings before it
}

const errSkipped replyError = "ERR not executed: another part of the transaction has failed"

// execute replies to all commands of a transaction, or returns why none was executed.
func (s *session) execute(calls []call, watched []watched) error {
	e := &execution{session: s, watched: watched}
	database := s.selectDatabases(calls)
	counts := e.spread(calls)
	if err := e.run(e.unanswered(), true); err != nil {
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
		s.server.publishAll(rest[0].messages)
		s.replyMerged(&calls[i], rest[:counts[i]])
	}
	return nil
}

// selectDatabases decides the SELECTs of a transaction ahead, because steps are repeated and reordered. It sets the
// errors of the calls, and returns the database that is selected after the last one.
func (s *session) selectDatabases(calls []call) int64 {
	defer func(before int64) { s.database = before }(s.database)
	for i := range calls {
		switch c := &calls[i]; {
		case c.cmd.name == "SELECT":
			c.err = beginSelect(s, c)
		case s.database != 0 && c.cmd.keyspace:
			c.err = errElsewhere
		}
	}
	return s.database
}

// unanswered replies to the calls whose outcome is known already, and returns the indices of the others.
func (e *execution) unanswered() (indices []int) {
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
			return e.session.server.splitError(errApart)
		}
		if err := e.checkOwners(indices); err != nil {
			return err
		}
	}
	for _, st := range stages {
		e.alone(st.before...)
		e.preloadScripts(st)
		for _, p := range st.parts {
			e.commit(p)
		}
		if e.changed {
			return nil
		}
		e.list(st.listings, st.parts)
		e.alone(st.after...)
		e.alone(st.barrier...)
	}
	return nil
}

// preloadScripts loads the scripts of each SCRIPT LOAD that is put off, which an EVALSHA in the steps may need.
func (e *execution) preloadScripts(st *stage) {
	for _, i := range st.after {
		if c := &e.calls[i]; c.cmd.name == "SCRIPT|LOAD" {
			_, _ = e.session.keep(e.session.out.Empty(), func() error { return c.cmd.reply(e.session, c) })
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
	p.do = func() error { return e.runInStep(p) }
	if len(e.watched) > 0 {
		p.mayBegin = e.isUnchanged
	}
	if e.session.atomically(&p.unit); p.err == nil {
		e.executed, e.size = true, e.size+p.size
		return
	}
	if p.joined && errors.Is(p.err, events.ErrTooLarge) && len(e.watched) == 0 {
		e.fail(errSkipped, p.calls...) // drops the results of the attempt
		if p.err = e.run(p.calls, false); p.err == nil {
			return
		}
	}
	e.err = p.err
	e.fail(p.err, p.calls...)
}

// runInStep replies to the calls of a part one after the other. It is called once for each attempt.
func (e *execution) runInStep(p *part) error {
	s, t := e.session, e.session.step
	messages := 0
	for _, i := range p.calls {
		begun, existed := len(s.out.Buf), t.existence(&e.calls[i], e.hasListings)
		e.reply(i)
		if t.memory.err != nil {
			return t.memory.err
		}
		e.results[i] = result{reply: s.out.Buf[begun:], messages: t.messages, flips: t.flipped(existed)}
		for _, m := range t.messages {
			messages += m.size()
		}
		if t.messages, p.size = nil, len(s.out.Buf)+messages; e.size+p.size > maxReplied {
			return errReplies
		}
	}
	return nil
}

// isUnchanged reports whether no watched key was written. Otherwise there are no replies, not even those of an attempt
// before.
func (e *execution) isUnchanged(t *txnView) (_ bool, err error) {
	for i := range e.watched {
		at := t.keys[string(e.watched[i].key)]
		if e.changed, err = e.session.hasChanged(&e.watched[i], at); e.changed {
			return false, err
		}
		at.watched = true
	}
	return true, nil
}

// alone executes calls outside any step.
func (e *execution) alone(indices ...int) {
	if e.err != nil {
		e.fail(errSkipped, indices...)
		return
	}
	for _, i := range indices {
		reply, err := e.session.keep(e.session.out.Empty(), func() error { e.reply(i); return nil })
		if e.executed = true; err != nil || e.size+len(reply) > maxReplied {
			e.fail(errReplies, i)
			continue
		}
		e.size, e.results[i].reply = e.size+len(reply), reply
	}
}

// fail makes err the result of some calls.
func (e *execution) fail(err error, indices ...int) {
	out := e.session.out.Empty()
	out.Error(errorText(err))
	for _, i := range indices {
		e.results[i] = result{reply: out.Buf}
	}
}

// reply executes one call.
func (e *execution) reply(i int) {
	c := e.calls[i] // it may be done again
	if e.session.step == nil && len(c.args) > maxKeys {
		c.cmd = c.cmd.sliced()
	}
	if err := e.session.do(&c); err != nil {
		e.session.out.Error(errorText(err))
	}
}

// keys are those that the command is about.
func (c *call) keys() (keys [][]byte) {
	_ = c.cmd.keys.each(c.args, func(key []byte) error {
		keys = append(keys, key)
		return nil
	})
	return keys
}
