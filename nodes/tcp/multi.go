package tcp

import (
	"bytes"
	"strings"
)

// transaction is what stands between MULTI and EXEC. Nothing is carried out before EXEC.
type transaction struct {
	calls []call
	size  int64 // of their arguments
	wrong bool  // some command was refused: then none is carried out
}

const (
	maxQueued  = 4 << 20  // bytes of one transaction
	maxReplied = 16 << 20 // bytes of all its replies
)

const (
	errExecAbort replyError = "EXECABORT Transaction discarded because of previous errors."
	errApart     replyError = "EXECABORT Transaction discarded: keys were watched, and not all of its keys can change " +
		"in one step here"
	errNested    replyError = "ERR MULTI calls can not be nested"
	errNoMulti   replyError = "ERR EXEC without MULTI"
	errNoDiscard replyError = "ERR DISCARD without MULTI"
	errWatchHere replyError = "ERR WATCH inside MULTI is not allowed"
	errWatchMany replyError = "ERR too many keys are watched"
	errQueued    replyError = "ERR the transaction is too long"
)

// queue keeps a command until EXEC.
func (s *session) queue(cmd *command, args [][]byte) error {
	t := s.transaction
	size := int64(0)
	for _, arg := range args {
		size += int64(len(arg)) + 64
	}
	switch {
	case !cmd.inTransaction():
		t.wrong = true
		return replyError("ERR " + cmd.name + " is not possible in a transaction")
	case t.size+size > maxQueued || s.server.fed.Add(size) > maxFed:
		if t.size+size <= maxQueued {
			s.server.fed.Add(-size)
		}
		t.wrong = true
		return errQueued
	}
	kept := make([][]byte, len(args))
	for i, arg := range args {
		kept[i] = bytes.Clone(arg)
	}
	t.calls, t.size = append(t.calls, call{cmd: cmd, args: kept}), t.size+size
	return nil
}

// inTransaction reports whether the command can be carried out in a transaction.
func (c *command) inTransaction() bool {
	switch name, _, _ := strings.Cut(c.name, "|"); name {
	case "COMMAND", "CONFIG", "INFO", "PUBSUB", "SCRIPT", "UNWATCH": // they leave the connection as it is
		return true
	}
	return c.keyspace && c.name != "DHT" || c.inStep()
}

// inStep reports whether the command can be a part of a step: it is about keys that it names, or about nobody else.
func (c *command) inStep() bool {
	switch c.name {
	case "PING", "ECHO", "TIME", "SELECT", "PUBLISH":
		return true
	}
	return c.keyspace && c.keys != noKeys
}

// forgetTransaction ends a transaction, and what was watched for it.
func (s *session) forgetTransaction() {
	if s.transaction != nil {
		s.server.fed.Add(-s.transaction.size)
	}
	s.transaction, s.watched = nil, nil
}

func replyMulti(s *session, c *call) error {
	if s.transaction != nil {
		return errNested
	}
	s.transaction = &transaction{}
	return replyOK(s, c)
}

func replyDiscard(s *session, c *call) error {
	if s.transaction == nil {
		return errNoDiscard
	}
	s.forgetTransaction()
	return replyOK(s, c)
}

func replyExec(s *session, c *call) error {
	t, watched := s.transaction, s.watched
	if len(c.args) > 1 {
		s.forgetTransaction()
		return replyError("EXECABORT Transaction discarded because of: wrong number of arguments for 'exec' command")
	}
	if t == nil {
		return errNoMulti
	}
	s.forgetTransaction()
	if t.wrong {
		return errExecAbort
	}
	for i := range t.calls {
		s.show(&t.calls[i])
	}
	return s.execute(t.calls, watched)
}

func replyOK(s *session, _ *call) error {
	s.out.Simple("OK")
	return nil
}
