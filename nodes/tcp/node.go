package tcp

import (
	"bytes"
	"fmt"
	"slices"
	"time"

	"dht/events"
	"dht/nodes/coordinator"
	"dht/nodes/tcp/resp"
)

func nodeCommands() []command {
	return []command{{name: "DHT", arity: -2, quiet: true, begin: beginNode, reply: replyNode, since: "7.0.0",
		help: "LEVEL (one|quorum|all)|VIEW (node|cluster)|[NODE name] operation [message]\n" +
			"Say what commands mean here, or ask a certain node."}}
}

// beginNode begins DHT OP [MESSAGE], DHT PEER OP MESSAGE, which only another node may
// ask, DHT NODE NAME OP [MESSAGE], DHT LEVEL LEVEL, or DHT VIEW NODE|CLUSTER.
func beginNode(s *session, c *call) error {
	args := c.args[1:]
	if resp.Is(args[0], "HELLO") {
		return s.beginHello(c, args[1:])
	}
	if resp.Is(args[0], "LEVEL") {
		return s.beginLevel(c, args[1:])
	}
	if resp.Is(args[0], "VIEW") {
		return s.beginView(c, args[1:])
	}
	if s.handshakeErr != nil {
		return s.handshakeErr
	}
	if resp.Is(args[0], string(opBeat)) {
		return s.beginBeat(c, args[1:])
	}
	if resp.Is(args[0], "PEER") && len(args) > 1 {
		if !s.peer {
			return fmt.Errorf("%w: DHT PEER is for other nodes, which begin with DHT HELLO", events.ErrRefused)
		}
		return s.beginHere(c, args[1:], events.PeerOps())
	}
	if !resp.Is(args[0], "NODE") {
		return s.beginHere(c, args, asked())
	}
	if len(args) < 3 {
		return wrongNumber("dht node")
	}
	name := string(args[1])
	if name == s.server.node.Name {
		return s.beginHere(c, args[2:], asked())
	}
	return s.forward(c, name, args[2:])
}

// asked are the operations that anybody may ask for.
func asked() []events.Op { return append(events.Ops(), events.OpApply) }

// message reads OP [MESSAGE], where OP is one of ops.
func message(args [][]byte, ops []events.Op) (op events.Op, text []byte, err error) {
	op = events.Op(lower(args[0]))
	if len(args) > 2 {
		return op, nil, wrongNumber("dht")
	}
	if len(args) == 2 {
		text = args[1]
	}
	if slices.Contains(ops, op) {
		return op, text, nil
	}
	return op, nil, fmt.Errorf("%w: no operation %q", events.ErrBadRequest, op)
}

func lower(word []byte) string {
	b := make([]byte, 0, 16)
	for _, c := range word[:min(len(word), 16)] {
		if 'A' <= c && c <= 'Z' {
			c += 'a' - 'A'
		}
		b = append(b, c)
	}
	return string(b)
}

// Flags of a call to DHT.
const (
	flagInfo  = 10 + iota // this node describes itself
	flagRaw               // a peer's reply is handed on
	flagWhole             // one question, and whatever answers there are
	flagHello             // this node says who it is
	flagLevel             // it is noted, as is the view
	flagApply             // another cluster map is decided on
)

// beginLevel lets commands that follow on this connection want so many owners.
func (s *session) beginLevel(c *call, args [][]byte) (err error) {
	if len(args) != 1 {
		return wrongNumber("dht level")
	}
	level, err := events.ParseLevel(lower(args[0]))
	if err != nil {
		return err
	}
	c.flags, s.level = flagLevel, level
	return nil
}

// beginView lets commands that list keys mean those of this node, or of the cluster.
func (s *session) beginView(c *call, args [][]byte) error {
	if len(args) != 1 {
		return wrongNumber("dht view")
	}
	switch view := lower(args[0]); view {
	case "node", "cluster":
		c.flags, s.ownView = flagLevel, view == "node"
		return nil
	}
	return fmt.Errorf("%w: view %.32q is not node or cluster", events.ErrBadRequest, args[0])
}

// beginHere asks this node alone.
func (s *session) beginHere(c *call, args [][]byte, ops []events.Op) error {
	op, text, err := message(args, ops)
	if err != nil {
		return err
	}
	s.showMessage(c, op, text)
	if op == events.OpApply {
		if err := s.user.May(op); err != nil {
			return err
		}
		c.flags, c.forwarded = flagApply, &forwarded{message: bytes.Clone(text)}
		return nil
	}
	reqs, err := events.DecodeRequestsOf(op, text)
	if err == nil {
		if err := s.user.Check(op, reqs); err != nil {
			return err
		}
	}
	// They would be refused when it is too late.
	if values := events.OldValues(reqs); err == nil && values > coordinator.MaxValues {
		err = fmt.Errorf("%w: a message of %d updates that give old values: at most %d",
			events.ErrTooLarge, values, coordinator.MaxValues)
	}
	switch {
	case err != nil:
		c.flags = flagWhole
		s.batch.Refuse(op, err)
	case op == events.OpInfo:
		c.flags = flagInfo
	case op.Lists():
		c.flags = flagWhole
		s.batch.SubmitLocal(op, reqs)
	default:
		s.batch.SubmitLocal(op, reqs)
	}
	return nil
}

// forwarded is a message that is sent on as it came, and its reply.
type forwarded struct {
	message []byte
	reply   []byte
}

// forward hands a message on to the node it is for. It is sent as it came, and
// its reply returned as it comes.
func (s *session) forward(c *call, name string, args [][]byte) error {
	if !slices.Contains(s.server.others(), name) {
		return fmt.Errorf("%w: the map has no node %q", events.ErrBadRequest, name)
	}
	op, text, err := message(args, asked())
	if err != nil {
		return err
	}
	if text, err = s.user.CheckMessage(op, text); err != nil {
		return err
	}
	s.showMessage(c, op, text)
	c.flags = flagRaw
	s.orderMessage(op, text)
	f := &forwarded{message: append([]byte{}, text...)}
	c.forwarded = f
	within, user := s.patience(text), s.user
	writes := max(1, min(1+bytes.Count(text, []byte("\n")), events.MaxEntries))
	s.batch.Await(name, op, writes, func(done func(error)) {
		s.server.peer(name).Forward(op, f.message, within, func(reply []byte, err error) {
			f.reply = user.Redact(op, reply)
			done(err)
		})
	})
	return nil
}

// orderMessage orders the keys of a message that is handed on. One that cannot be
// read is refused by the node that it is for.
func (s *session) orderMessage(op events.Op, message []byte) {
	if op == events.OpKeys {
		s.batch.WaitForWrites()
		return
	}
	var r events.Request
	for n, rest := 0, message; n < events.MaxEntries && len(rest) > 0; n++ {
		var err error
		if rest, err = events.NextRequest(rest, &r); err != nil {
			return
		}
		if len(r.Other) > 0 {
			s.orderRename(r.Key, r.Other)
		}
		if len(r.Key) > 0 {
			s.batch.Order(r.Key, op.Writes())
		}
	}
}

const (
	maxPatience = time.Minute            // that a sender may ask for
	ahead       = 100 * time.Millisecond // at most, of a sender that would give up: it is to hear why
)

// patience is how long the sender of a message will wait for the answer, a
// little less, as its first entry says; 0 when it does not.
func (s *session) patience(message []byte) time.Duration {
	var r events.Request
	if _, err := events.NextRequest(message, &r); err != nil || r.Left == 0 {
		return 0
	}
	left := time.Duration(min(r.Left, maxPatience.Milliseconds())) * time.Millisecond
	return left - min(left/10, ahead)
}

// replyNode writes what was answered as one bulk string.
func replyNode(s *session, c *call) error {
	switch c.flags {
	case flagLevel:
		s.out.Simple("OK")
		return nil
	case flagHello:
		s.out.Bulk(c.args[0])
		return nil
	case flagInfo:
		message, err := s.server.info()
		if err == nil {
			s.out.Bulk(s.user.Redact(events.OpInfo, message))
		}
		return err
	case flagApply:
		s.bulk(events.AppendAnswers(nil, s.server.Proposer.Apply(c.forwarded.message)))
		return nil
	case flagRaw:
		if err := s.batch.Failure(c.first); err != nil {
			return err
		}
		s.bulk(c.forwarded.reply)
		return nil
	}
	answers := s.batch.Answers(c.first)
	if c.flags != flagWhole {
		var err error
		if answers, err = s.batch.LocalAnswers(c.first, c.n); err != nil {
			return err
		}
	}
	s.message = events.AppendAnswers(s.message[:0], answers...)
	s.bulk(s.message)
	if cap(s.message) > maxKeepOut {
		s.message = nil
	}
	return nil
}

// info is what the node says of itself to who asks it over TCP.
func (s *Server) info() ([]byte, error) {
	info := s.node.Info()
	info.Outcomes = true
	return events.EncodeInfo(info)
}
