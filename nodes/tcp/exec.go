package tcp

import (
	"slices"
)

// execution carries out the commands of a transaction. Those about keys that can change together are one step, see
// [Server.changesWith]. A command about keys that cannot is done by itself, between those before and behind it.
type execution struct {
	session *session
	calls   []call
	watched []watched
	replies [][]byte
	size    int // of those to steps

	parts []*part // that are yet to be done
	by    map[string]*part
	last  *part
	steps int // so far

	apart   bool  // some command is not a part of a step
	changed bool  // a watched key is
	err     error // why the last step was not done
}

// part are the commands of one step.
type part struct {
	unit
	calls []int // their indices
	size  int   // of their replies
}

// run replies to all commands, or returns why none was done.
func (e *execution) run() error {
	s := e.session
	for _, w := range e.watched {
		e.partOf([][]byte{w.key})
	}
	for i := range e.calls {
		if c := &e.calls[i]; c.cmd.inStep() {
			if p := e.partOf(c.keys()); p != nil {
				p.calls = append(p.calls, i)
				continue
			}
		}
		if e.apart = true; len(e.watched) == 0 {
			e.finish()
			e.alone(i)
		}
	}
	if len(e.watched) > 0 {
		if e.apart || len(e.parts) > 1 {
			return errApart
		}
		e.parts[0].mayBegin = e.isUnchanged
	}
	e.finish()
	switch {
	case e.err != nil && e.steps == 1 && !e.apart:
		return e.err
	case e.changed:
		s.out.NullArray()
		return nil
	}
	s.out.Array(len(e.replies))
	for _, reply := range e.replies {
		s.out.Buf = append(s.out.Buf, reply...)
	}
	return nil
}

// isUnchanged reports whether all watched keys stand as they stood. Otherwise there are no replies, not even those of
// an attempt before.
func (e *execution) isUnchanged(t *step) bool {
	e.changed = slices.ContainsFunc(e.watched, func(w watched) bool { return w.isOther(&t.keys[string(w.key)].stood) })
	return !e.changed
}

// partOf is the step that a command about these keys belongs to, or nil where they cannot change together. One about no
// key joins the one before.
func (e *execution) partOf(keys [][]byte) *part {
	server, name := e.session.server, ""
	if !server.changeTogether(keys) {
		return nil
	}
	if len(keys) > 0 {
		name = server.changesWith(keys[0])
	}
	p := e.by[name]
	if len(keys) == 0 && e.last != nil {
		p = e.last
	}
	if p == nil {
		p = &part{}
		p.do = func() error { return e.carryOut(p) }
		if e.by == nil {
			e.by = map[string]*part{}
		}
		e.parts, e.by[name] = append(e.parts, p), p
	}
	p.add(keys)
	e.last = p
	return p
}

// finish has the steps done that have come together.
func (e *execution) finish() {
	for _, p := range e.parts {
		e.session.atomically(&p.unit)
		if e.steps++; p.err == nil {
			continue
		}
		e.err = p.err
		reply := e.failure(p.err)
		for _, i := range p.calls {
			e.replies[i] = reply
		}
	}
	e.parts, e.by, e.last = nil, nil, nil
}

// alone carries out a command by itself.
func (e *execution) alone(i int) {
	reply, err := e.session.keep(e.session.out.Empty(), func() error { e.reply(i); return nil })
	if e.size += len(reply); err == nil && e.size > mostReplied {
		err = errReplies
	}
	if e.replies[i] = reply; err != nil {
		e.size -= len(reply)
		e.replies[i] = e.failure(err)
	}
}

// failure is a reply that says what went wrong.
func (e *execution) failure(err error) []byte {
	out := e.session.out.Empty()
	out.Error(errorText(err))
	return out.Buf
}

// carryOut replies to the commands of a step one after the other.
func (e *execution) carryOut(p *part) error {
	s := e.session
	e.size, p.size = e.size-p.size, 0
	for _, i := range p.calls {
		begun := len(s.out.Buf)
		e.reply(i)
		if err := s.step.memory.err; err != nil {
			p.size = 0
			return err
		}
		e.replies[i] = s.out.Buf[begun:]
		if p.size = len(s.out.Buf); e.size+p.size > mostReplied {
			p.size = 0
			return errReplies
		}
	}
	e.size += p.size
	return nil
}

// reply carries out one command.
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
