package tcp

import (
	"cmp"
	"fmt"
	"strings"
	"time"

	"dht/events"
	"dht/nodes"
	"dht/nodes/coordinator"
	"dht/nodes/tcp/resp"
)

// txnView is what several commands do to some keys, before anybody else sees it: they are carried out on copies of the
// records, which are then written on condition that nothing else stands by now.
type txnView struct {
	session  *session
	now      time.Time // of all its commands, so that no key expires between two of them
	latest   time.Time // from which TTLs count, see [events.Calendar.Bounds]
	memory   *footprint
	keys     map[string]*txnKey
	answers  []events.Answer
	errs     []error
	answered int // bytes of the values that the current command has read

	messages []published // that are published when it is done
}

// txnKey is one key of a step.
type txnKey struct {
	key     []byte
	stood   events.Answer // before
	record  events.Record // as the step leaves it
	written bool
	pending bool // an earlier unit of the same commit has written it
	watched bool // the commit must also fail if it was set and deleted again
	size    int  // of the value that this step has written
}

const errUndeclared replyError = "ERR Script attempted to access a key that is not among its KEYS"

var errRepeatedKeys = fmt.Errorf("%w: one command of a transaction or a script may read %d bytes",
	events.ErrTooLarge, maxStepBytes)

// ask carries out a request at once.
func (t *txnView) ask(op events.Op, r events.Request) {
	err := cmp.Or(t.memory.err, coordinator.ValidateRequest(&r))
	var a events.Answer
	switch at := t.keys[string(r.Key)]; {
	case err != nil:
	case at == nil:
		err = errUndeclared
	case r.Update == events.UpdateRename:
		a, err = t.rename(at, r)
	default:
		a, err = t.change(at, op, r)
	}
	// A command that names one key many times would otherwise run on beyond the time limit of its script.
	if t.answered += len(a.Value); t.answered > maxStepBytes {
		a, err = events.Answer{}, errRepeatedKeys
	}
	t.answers, t.errs = append(t.answers, a), append(t.errs, err)
}

func (t *txnView) change(at *txnKey, op events.Op, r events.Request) (events.Answer, error) {
	if r.TTL > 0 {
		r.Expires = max(r.Expires, t.latest.UnixMilli()+r.TTL) // the sum may overflow
	}
	next, a, err := nodes.Evaluate(op, &r, at.record, t.session.server.node.Clock.Next(), t.now)
	if err != nil || !next.Known() {
		return a, err
	}
	if err := t.memory.add(0, len(next.Value)-at.size); err != nil {
		return events.Answer{}, err
	}
	next.Key = at.key
	at.record, at.written, at.size = next, true, len(next.Value)
	return a, nil
}

// exists reports whether one of the step's keys has a value now.
func (t *txnView) exists(key []byte) bool { return t.keys[string(key)].record.Live(t.now) }

// publish keeps a message until the step is committed.
func (t *txnView) publish(m published) error {
	err := t.memory.add(0, m.size())
	if err == nil {
		t.messages = append(t.messages, m)
	}
	return err
}

func (t *txnView) rename(from *txnKey, r events.Request) (events.Answer, error) {
	to := t.keys[string(r.Other)]
	if to == nil {
		return events.Answer{}, errUndeclared
	}
	value, expires := from.record.Value, from.record.Expires
	a, err := t.change(from, events.OpUpdate, events.Request{Key: r.Key, Update: events.UpdateDelete})
	if err == nil && a.Status == events.StatusDeleted {
		a, err = t.change(to, events.OpPut, events.Request{Key: r.Other, Value: value, Expires: expires})
	}
	return a, err
}

func (t *txnView) reset() { t.answers, t.errs = nil, nil }

// save returns what undoes all that follows.
func (t *txnView) save() (undo func()) {
	saved := make(map[*txnKey]txnKey, len(t.keys))
	for _, at := range t.keys {
		saved[at] = *at
	}
	published, written := len(t.messages), t.memory.written
	return func() {
		for at, before := range saved {
			*at = before
		}
		t.messages, t.memory.written = t.messages[:published], written
	}
}

// What commands need of the requests that they have made: of those to the nodes, or within a step.

func (s *session) asked() int {
	if s.step != nil {
		return len(s.step.answers)
	}
	return s.batch.Len()
}

func (s *session) wait() {
	if s.step == nil {
		s.batch.Wait()
	}
}

func (s *session) reset() {
	if s.step != nil {
		s.step.reset()
		return
	}
	s.batch.Reset()
}

// date is the time on the expiry clock, which stands still within a step.
func (s *session) date() time.Time {
	if s.step != nil {
		return s.step.now
	}
	return s.server.node.ExpiryNow()
}

func (s *session) lacks(i int) bool { return s.step == nil && s.batch.ValueOmitted(i) }

// notNumber says what is wrong with a number in Redis's words alone.
func notNumber(text string) error {
	return replyError("ERR " + strings.TrimPrefix(text, events.ErrNotNumber.Error()+": "))
}

// do carries out one command, within a step or by itself.
func (s *session) do(c *call) error {
	if s.database != 0 && c.cmd.keyspace { // selected within the script
		return errElsewhere
	}
	if s.reset(); s.step != nil {
		s.step.answered = 0
	}
	if c.cmd.begin != nil {
		if err := c.cmd.begin(s, c); err != nil {
			return err
		}
	}
	c.first, c.n = 0, s.asked()
	s.wait()
	return c.cmd.reply(s, c)
}

// errReplies is why a reply is not sent that had to be kept back.
var errReplies = fmt.Errorf("%w: the replies of a transaction or a script are at most %d bytes long",
	events.ErrTooLarge, maxReplied)

// keep calls do, and returns what it has replied to out instead of sending it.
func (s *session) keep(out resp.Writer, do func() error) (reply []byte, err error) {
	replies, held, tooLong := s.out, s.held, s.tooLong
	s.out, s.held, s.tooLong = out, true, false
	if err = do(); err == nil && s.tooLong {
		err = errReplies
	}
	reply = s.out.Buf
	s.out, s.held, s.tooLong = replies, held, tooLong
	return reply, err
}
